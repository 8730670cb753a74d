package envoy

import (
	"maps"
	"strings"

	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/types/known/structpb"
)

// metadata returns the dynamic metadata for Envoy: the request's descriptors, and the configured metadata of the rules
// that have allowed it.
func (c *call) metadata(r *rlsv3.RateLimitRequest, statuses []*descriptorStatus) *structpb.Struct {
	var descriptors, passed []*structpb.Value
	about := map[string]*structpb.Value{}
	for i := range c.asked {
		d := &c.asked[i]
		descriptors = append(descriptors, structOf(d.describe()))
		if d.rule == nil || statuses[i].GetCode() == over {
			continue
		}
		merge(about, d.rule.Metadata)
	}
	fields := map[string]*structpb.Value{
		"domain": textOf(c.domain), "descriptors": listOf(descriptors),
	}
	if r.GetHitsAddend() > 0 {
		fields["hitsAddend"] = structpb.NewNumberValue(float64(r.GetHitsAddend()))
	}
	if len(about) > 0 {
		fields["metadata"] = structOf(about)
	}
	for _, g := range c.quotaGroups(statuses) {
		if g.named && !g.over {
			passed = append(passed, structOf(map[string]*structpb.Value{
				backendEntry: textOf(g.backend), modelEntry: textOf(g.model),
			}))
		}
	}
	if len(passed) > 0 {
		fields["passedBackends"] = listOf(passed)
	}
	return &structpb.Struct{Fields: fields}
}

// merge recursively adds the fields of from that into lacks. It copies a nested struct before changing it, since the
// rules share those.
func merge(into map[string]*structpb.Value, from *structpb.Struct) {
	for name, value := range from.GetFields() {
		switch first := into[name]; {
		case first == nil:
			into[name] = value
		case first.GetStructValue() != nil && value.GetStructValue() != nil:
			both := map[string]*structpb.Value{}
			maps.Copy(both, first.GetStructValue().GetFields())
			merge(both, value.GetStructValue())
			into[name] = structOf(both)
		}
	}
}

func (d *descriptor) describe() map[string]*structpb.Value {
	var entries []*structpb.Value
	for _, e := range d.entries {
		entries = append(entries, textOf(e.Key+"="+e.Value))
	}
	fields := map[string]*structpb.Value{"entries": listOf(entries)}
	if l := d.GetLimit(); l != nil {
		// The text format of protobuf varies its spaces from build to build.
		fields["limit"] = textOf(strings.Join(strings.Fields(l.String()), " "))
	}
	if own := d.GetHitsAddend(); own != nil {
		fields["hitsAddend"] = structpb.NewNumberValue(float64(own.GetValue()))
	}
	return fields
}

func structOf(fields map[string]*structpb.Value) *structpb.Value {
	return structpb.NewStructValue(&structpb.Struct{Fields: fields})
}

// textOf returns s as a value. It replaces invalid UTF-8, which protobuf does not allow.
func textOf(s string) *structpb.Value {
	return structpb.NewStringValue(strings.ToValidUTF8(s, "\uFFFD"))
}

func listOf(values []*structpb.Value) *structpb.Value {
	return structpb.NewListValue(&structpb.ListValue{Values: values})
}
