package admin

import (
	"bytes"
	"encoding/json"
	"slices"
)

// readOnly are the members that responses have in addition to the fields of a limits file.
var readOnly = []string{"version", "origin", "node", "changed", "by", "expired", "dormant", "resumes", "bans", "grants", "dropped", "warnings"}

// withoutReadOnly removes the read-only members from a response that is sent back as a request. Every limit and override
// in a response has an origin. Any other body is returned as it is, so that the parser reports its unknown fields.
func withoutReadOnly(body []byte) []byte {
	if !bytes.Contains(body, []byte(`"origin"`)) || !json.Valid(body) {
		return body
	}
	stripped, found := stripObject(body)
	if !found {
		return body
	}
	return stripped
}

// stripObject returns a file, a limit or an override without its read-only members, and whether it has an origin at any
// level. It does not descend into plans, whose names are the user's. Order and duplicates stay, for the parser to judge.
func stripObject(object []byte) (stripped []byte, found bool) {
	d := json.NewDecoder(bytes.NewReader(object))
	if open, _ := d.Token(); open != json.Delim('{') {
		return object, false
	}
	var members [][]byte
	for d.More() { // no call fails, since the JSON is valid
		token, _ := d.Token()
		name, _ := token.(string)
		var value json.RawMessage
		_ = d.Decode(&value)
		found = found || name == "origin"
		if slices.Contains(readOnly, name) {
			continue
		}
		var list []json.RawMessage
		if (name == "limits" || name == "overrides") && json.Unmarshal(value, &list) == nil && list != nil {
			items := make([][]byte, len(list))
			for i := range list {
				item, inside := stripObject(list[i])
				items[i], found = item, found || inside
			}
			value = enclose('[', items, ']')
		}
		quoted, _ := json.Marshal(name)
		members = append(members, slices.Concat(quoted, []byte(":"), value))
	}
	return enclose('{', members, '}'), found
}

func enclose(open byte, parts [][]byte, end byte) []byte {
	return slices.Concat([]byte{open}, bytes.Join(parts, []byte(",")), []byte{end})
}
