package xds

import (
	"cmp"
	"fmt"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/ratelimit/config/ratelimit/v3"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// Fields of RateLimitDescriptor that its generated type does not have.
const (
	quotaModeField protowire.Number = 7 // bool
	metadataField  protowire.Number = 8 // google.protobuf.Struct
)

// domainsOf returns the domains of a response. Their order is that of the response.
func domainsOf(resources []*anypb.Any) ([]*rules.Domain, error) {
	domains := make([]*rules.Domain, 0, len(resources))
	for i, r := range resources {
		var config ratelimitv3.RateLimitConfig
		if err := r.UnmarshalTo(&config); err != nil {
			return nil, fmt.Errorf("read resource %d: %w", i+1, err)
		}
		source := "xds " + cmp.Or(config.Name, config.Domain)
		descriptors, err := descriptorsOf(config.Descriptors)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", source, err)
		}
		domains = append(domains, &rules.Domain{Source: source, Name: config.Domain, Descriptors: descriptors})
	}
	return domains, nil
}

func descriptorsOf(list []*ratelimitv3.RateLimitDescriptor) ([]rules.Descriptor, error) {
	if len(list) == 0 {
		return nil, nil
	}
	descriptors := make([]rules.Descriptor, len(list))
	for i, from := range list {
		d := rules.Descriptor{Key: from.Key, Value: from.Value, Limit: limitOf(from.RateLimit), Shadow: from.ShadowMode}
		err := addUnknown(&d, from.ProtoReflect().GetUnknown())
		if err == nil {
			d.Descriptors, err = descriptorsOf(from.Descriptors)
		}
		if err != nil {
			return nil, err
		}
		descriptors[i] = d
	}
	return descriptors, nil
}

func limitOf(from *ratelimitv3.RateLimitPolicy) *rules.Limit {
	if from == nil {
		return nil
	}
	limit := &rules.Limit{
		Requests: from.RequestsPerUnit, Unit: rules.Unit(from.Unit), Unlimited: from.Unlimited, Name: from.Name,
	}
	for _, r := range from.Replaces {
		limit.Replaces = append(limit.Replaces, r.GetName())
	}
	return limit
}

// addUnknown decodes quota_mode and metadata from the unknown fields, since the generated type lacks them.
func addUnknown(d *rules.Descriptor, fields []byte) error {
	for len(fields) > 0 {
		number, kind, size := protowire.ConsumeField(fields)
		if size < 0 {
			return fmt.Errorf("read descriptor %q: %w", d.Key, protowire.ParseError(size))
		}
		value := fields[protowire.SizeTag(number):size]
		fields = fields[size:]
		switch {
		case number == quotaModeField && kind == protowire.VarintType:
			v, _ := protowire.ConsumeVarint(value)
			d.Quota = protowire.DecodeBool(v)
		case number == metadataField && kind == protowire.BytesType:
			text, _ := protowire.ConsumeBytes(value)
			if d.Metadata == nil {
				d.Metadata = &structpb.Struct{}
			}
			// The metadata field may occur several times in the encoding. Protobuf requires that the occurrences are merged.
			if err := (proto.UnmarshalOptions{Merge: true}).Unmarshal(text, d.Metadata); err != nil {
				return fmt.Errorf("read metadata of descriptor %q: %w", d.Key, err)
			}
		}
	}
	return nil
}
