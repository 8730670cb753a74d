package openapi

import (
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"github.com/tokenring/tokenring/transport/admin"
)

// Some fields only appear in a cluster that has trouble, so the schemas are also compared with the types that the
// admin port encodes.
func TestSchemasMatchTypes(t *testing.T) {
	t.Parallel()
	schemas := start(t, withLimits()).document.Components.Schemas
	for name, of := range map[string]reflect.Type{
		"LimitList": reflect.TypeFor[admin.Limits](), "Diff": reflect.TypeFor[admin.Diff](),
		"MemberList": reflect.TypeFor[admin.MemberList](), "Ring": reflect.TypeFor[admin.RingView](),
		"Keyring": reflect.TypeFor[admin.KeyList](), "Top": reflect.TypeFor[admin.Top](), "Overview": reflect.TypeFor[admin.Overview](),
		"Then": reflect.TypeFor[admin.Then](), "UsagePage": reflect.TypeFor[admin.UsagePage](),
	} {
		compare(t, name, schemas[name].Value, of)
	}
}

func compare(t *testing.T, path string, schema *openapi3.Schema, of reflect.Type) {
	switch {
	case of.Kind() == reflect.Pointer:
		compare(t, path, schema, of.Elem())
	case of.Kind() == reflect.Slice && schema.Items != nil:
		compare(t, path+"[]", schema.Items.Value, of.Elem())
	case of.Kind() == reflect.Struct && schema.Format != "date-time":
		unmatched := maps.Clone(schema.Properties)
		delete(unmatched, "dropped")  // responses to edits add it to the type
		delete(unmatched, "warnings") // likewise
		delete(unmatched, "omitted")  // and excerpts of a limit this one
		if path == "Top.keys[]" {
			delete(unmatched, "checks") // by=checks encodes another type
		}
		for _, f := range reflect.VisibleFields(of) {
			name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
			if f.Anonymous || !f.IsExported() || name == "-" {
				continue
			}
			property := schema.Properties[name]
			if property == nil {
				t.Errorf("%s.%s is not documented", path, name)
				continue
			}
			if strings.Contains(options, "omit") && slices.Contains(schema.Required, name) {
				t.Errorf("%s.%s is documented as required, but can be omitted", path, name)
			}
			delete(unmatched, name)
			compare(t, path+"."+name, property.Value, f.Type)
		}
		for name := range unmatched {
			t.Errorf("%s.%s is documented, but %v has no such field", path, name, of)
		}
	}
}
