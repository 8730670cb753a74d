package client

import (
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

func TestOwnCredentialsNeedNoCAFile(t *testing.T) {
	t.Setenv("TOKENRING_CA", filepath.Join(t.TempDir(), "missing.crt"))
	config := Config{Addrs: []string{"127.0.0.1:1"}, Dial: []grpc.DialOption{grpc.WithUserAgent("shop")}}
	if _, err := New(config); err == nil || !strings.Contains(err.Error(), "TOKENRING_CA") {
		t.Errorf("without credentials: %v", err)
	}
	config.Dial = append(config.Dial, grpc.WithTransportCredentials(credentials.NewTLS(nil)))
	c, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
