package released

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"

	peerv1 "github.com/tokenring/tokenring/proto/peer/v1"
	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
)

// Clients and older nodes know fields by number and type. The Go code and the JSON of clients know them by
// name.
func TestReleasedProtocols(t *testing.T) {
	var names []string
	add := func(format string, args ...any) { names = append(names, fmt.Sprintf(format, args...)) }
	for _, file := range []protoreflect.FileDescriptor{tokenringv1.File_tokenring_v1_ratelimit_proto, peerv1.File_peer_v1_peer_proto} {
		for i := range file.Services().Len() {
			service := file.Services().Get(i)
			for i := range service.Methods().Len() {
				m := service.Methods().Get(i)
				add("call %s: %s, streamed %t, returns %s, streamed %t", m.FullName(), m.Input().FullName(), m.IsStreamingClient(), m.Output().FullName(), m.IsStreamingServer())
			}
		}
		for i := range file.Messages().Len() {
			message := file.Messages().Get(i)
			for i := range message.Fields().Len() {
				f := message.Fields().Get(i)
				kind := f.Kind().String()
				if f.Message() != nil {
					kind = string(f.Message().FullName())
				}
				add("field %s = %d: %v %s", f.FullName(), f.Number(), f.Cardinality(), kind)
			}
		}
		for i := range file.Enums().Len() {
			values := file.Enums().Get(i).Values()
			for i := range values.Len() {
				add("value %s = %d", values.Get(i).FullName(), values.Get(i).Number())
			}
		}
	}
	Keep(t, "protocols", names)
}
