// Package envoy checks the configurations for Envoy in docs/gateways, for CI, which has no Envoy. It is in this module
// because Envoy's configuration types need modules that the main one does without.
package envoy

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	bootstrapv3 "github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3"
	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3" // the examples name these types
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
)

func TestMain(m *testing.M) { harness.Main(m) }

// The files in docs/gateways.
const (
	rateLimitExample = "envoy-ratelimit.yaml"
	extAuthzExample  = "envoy-ext-authz.yaml"
)

func shipped(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(repo.Path("docs/gateways", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// An example has all messages of a configuration of Envoy, also those that are packed in a typed_config.
type example []proto.Message

func exampleIn(t *testing.T, file string) example {
	t.Helper()
	e, err := readExample(shipped(t, file))
	if err != nil {
		t.Fatalf("%s: %v", file, err)
	}
	return e
}

// readExample refuses unknown and deprecated fields, values that Envoy's validation rules refuse, and names of
// clusters that are not defined.
func readExample(text string) (example, error) {
	var tree any
	if err := yaml.Unmarshal([]byte(text), &tree); err != nil {
		return nil, err
	}
	data, err := json.Marshal(tree)
	if err != nil {
		return nil, err
	}
	root := &bootstrapv3.Bootstrap{}
	if err := protojson.Unmarshal(data, root); err != nil {
		return nil, err
	}
	var e example
	err = protorange.Range(root.ProtoReflect(), func(path protopath.Values) error {
		last := path.Index(-1)
		if f := last.Step.FieldDescriptor(); f != nil && f.Options().(*descriptorpb.FieldOptions).GetDeprecated() {
			return fmt.Errorf("%s is deprecated", f.FullName())
		}
		m, ok := last.Value.Interface().(protoreflect.Message)
		if !ok {
			return nil
		}
		e = append(e, m.Interface())
		if v, ok := m.Interface().(interface{ Validate() error }); ok {
			return v.Validate()
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, m := range e {
		if name := clusterNamedBy(m); name != "" && e.cluster(name) == nil {
			return nil, fmt.Errorf("the cluster %s is not defined", name)
		}
	}
	return e, nil
}

func clusterNamedBy(m proto.Message) string {
	switch m := m.(type) {
	case *corev3.HttpUri:
		return m.GetCluster()
	case *corev3.GrpcService_EnvoyGrpc:
		return m.GetClusterName()
	case *routev3.RouteAction:
		return m.GetCluster()
	}
	return ""
}

func (e example) cluster(name string) *clusterv3.Cluster {
	for _, m := range e {
		if c, ok := m.(*clusterv3.Cluster); ok && c.GetName() == name {
			return c
		}
	}
	return nil
}

// partOf returns the first message of a type in an example.
func partOf[M proto.Message](t *testing.T, e example) M {
	t.Helper()
	at := slices.IndexFunc(e, func(m proto.Message) bool { _, ok := m.(M); return ok })
	if at < 0 {
		t.Fatalf("the example has no %T", *new(M))
	}
	return e[at].(M)
}

// The examples are valid, and each kind of mistake in them would be noticed.
func TestExamplesAreValid(t *testing.T) {
	for _, c := range []struct{ file, right, wrong, want string }{
		{extAuthzExample, "failure_mode_allow:", "failure_mode_open:", "unknown field"},
		{extAuthzExample, ", timeout: 0.25s", "", "Timeout"},
		{extAuthzExample, "cluster: tokenring", "cluster: limiter", "limiter is not defined"},
		{extAuthzExample, "authorization_request:", "authorization_request:\n" + strings.Repeat(" ", 18) +
			"allowed_headers: {patterns: [{exact: a}]}", "allowed_headers is deprecated"},
		{rateLimitExample, "{cluster_name: tokenring}", "{cluster_name: limiter}", "limiter is not defined"},
		{rateLimitExample, "{cluster: application}}", "{cluster: shop}}", "shop is not defined"},
	} {
		exampleIn(t, c.file)
		_, err := readExample(strings.Replace(shipped(t, c.file), c.right, c.wrong, 1))
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s with %q in place of %q: error is %v, want one with %q", c.file, c.wrong, c.right, err, c.want)
		}
	}
}
