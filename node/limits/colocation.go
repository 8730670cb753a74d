package limits

import "fmt"

const colocateAllowed = "expected the name of another limit"

func parseColocateWith(s string) (string, error) {
	if !ValidName(s) {
		return "", fmt.Errorf("%s is not a name: %s", quote(s), colocateAllowed)
	}
	return s, nil
}

func storeColocateWith(s *Spec, x *ExtraTerms, _ *Terms) (err error) {
	x.ColocateWith, err = parseColocateWith(*s.ColocateWith)
	return err
}

// ColocateWith returns the limit in whose partitions the buckets of the named limit lie, or "" if they have their own.
func (s *Set) ColocateWith(name string) string { return s.extrasOf(name).colocateWith.Value() }
