package limits

import (
	"strings"

	"github.com/tokenring/tokenring/bucket"
)

// A leaked token is usually known without the Bearer before it, and many services accept it both ways. The two are different keys,
// and their digests do not show that they belong together. So a command that bans or grants to one stores a layer for each.

const bearer = "Bearer "

// bareToken returns a key without its Bearer, and whether it had one. The token is "" if the key is something else.
func bareToken(header, key string) (token string, hadScheme bool) {
	if !hasSchemes(header) {
		return "", false
	}
	token, hadScheme = strings.CutPrefix(CanonicalValue(header, key), bearer)
	if _, isAddress := countedAddresses(token); isAddress || bucket.IsDigest(token) || strings.ContainsAny(token, blanks) {
		return "", false
	}
	return token, hadScheme
}

// LayerKeys returns the keys under which a Ban or a Grant of an ID is stored, its own first. It is nil if the limit is not defined.
func (s *Set) LayerKeys(id ID) []string {
	if l := s.limits[id.Limit]; l != nil && l.rule != nil {
		return l.layerKeys(id.Key)
	}
	return nil
}

func (l *limit) layerKeys(key string) []string {
	own := l.layerKey(key)
	switch token, hadScheme := bareToken(l.entry.Identify, key); {
	case token == "":
		return []string{own}
	case hadScheme:
		return []string{own, l.layerKey(token)}
	default:
		return []string{own, l.layerKey(bucket.KeyOf(bearer + token))}
	}
}

// layersToLift returns the layers in force that commands for a key have set. A digest does not lead to the other key of its token, but
// only the edits of one command share a version.
func (l *limit) layersToLift(kind, key string) (all []*layer) {
	for _, key := range l.layerKeys(key) {
		all = append(all, l.ownLayers(kind, key)...)
	}
	if len(all) == 0 || !bucket.IsDigest(key) || !hasSchemes(l.entry.Identify) {
		return all
	}
	named := all[0]
	for _, y := range l.layers.table(kind).all {
		if y != named && y.live && y.entry.Version == named.entry.Version && y.entry.Node == named.entry.Node {
			all = append(all, y)
		}
	}
	return all
}
