//go:build long

package sample

import "testing"

func TestTagged(*testing.T) {}
