package openapi

import (
	"slices"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
)

// A valid document can still break generated clients. These rules need no generator, unlike TestGeneratedClients.
func TestDocumentSuitsGenerators(t *testing.T) {
	t.Parallel()
	document := start(t, withLimits()).client.load()
	schemas := document.Components.Schemas
	for _, name := range []string{"Override", "Object", "String", "List", "Map", "Set", "Exception"} {
		if schemas[name] != nil {
			t.Errorf("the schema %s hides a Java class", name)
		}
	}
	for name, field := range schemas["Check"].Value.Properties {
		if field.Value.Type.Is("array") && !field.Value.Nullable {
			t.Errorf("Check.%s is not nullable, so Java sends it with every check", name)
		}
	}
	for path, item := range document.Paths.Map() {
		for method, op := range item.Operations() {
			if item.Servers != nil || op.Servers != nil {
				t.Errorf("%s %s has servers, so Python ignores the configured host", method, path)
			}
			if content := op.Responses.Status(200).Value.Content["application/json"]; content != nil {
				checkAlternatives(t, op.OperationID, content.Schema.Value)
			}
		}
	}
}

func checkAlternatives(t *testing.T, operation string, response *openapi3.Schema) {
	for _, one := range response.OneOf {
		for _, other := range response.OneOf {
			otherLacks := func(field string) bool { return other.Value.Properties[field] == nil }
			if one != other && !slices.ContainsFunc(one.Value.Required, otherLacks) {
				t.Errorf("%s: Python also takes %s for %s, and throws", operation, other.Ref, one.Ref)
			}
		}
	}
	for _, one := range response.AnyOf {
		for _, field := range one.Value.Required {
			if one.Value.Properties[field].Value.Type.Is("array") {
				t.Errorf("%s: TypeScript merges the alternatives, and decodes the array %s alike in all", operation, field)
			}
		}
	}
}
