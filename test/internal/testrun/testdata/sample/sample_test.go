// Package sample has tests that end in each possible way.
package sample

import (
	"net"
	"os"
	"testing"
	"time"
)

func TestFails(t *testing.T)  { t.Error("a wrong count") }
func TestPanics(*testing.T)   { panic("a nil map") }
func TestExits(*testing.T)    { os.Exit(0) }
func TestHangs(*testing.T)    { time.Sleep(time.Hour) }
func TestPasses(t *testing.T) { t.Log("nothing to report") }

// TestListens needs an address that the caller of testrun has taken.
func TestListens(t *testing.T) {
	if _, err := net.Listen("tcp", os.Getenv("TAKEN")); err != nil {
		t.Error(err)
	}
}
