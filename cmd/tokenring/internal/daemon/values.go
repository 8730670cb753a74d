package daemon

import (
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/identity"
)

// noMaximum is the upper bound of durations that need none.
const noMaximum time.Duration = math.MaxInt64

func setOneOf(to *string, v string, allowed ...string) error {
	if !slices.Contains(allowed, v) {
		return fmt.Errorf("%q is unknown: expected %s", v, strings.Join(allowed, " or "))
	}
	*to = v
	return nil
}

// setOptional accepts an empty value, and passes any other to set.
func setOptional(to *string, v string, set func(*string, string) error) error {
	if v == "" {
		*to = ""
		return nil
	}
	return set(to, v)
}

// SetListen accepts host:port or :port.
func SetListen(to *string, v string) error {
	host, port, err := net.SplitHostPort(v)
	badHost := host != "" && !input.ValidHost(host)
	if err != nil || badHost || !input.ValidPort(port, 0) {
		return fmt.Errorf("%q is not an address: expected host:port or :port, port 0 to 65535", v)
	}
	*to = v
	return nil
}

// setHeader accepts the name of an HTTP header.
func setHeader(to *string, v string) error {
	*to = v
	return input.HeaderName(v)
}

func setJoin(to *[]string, v string) error {
	seeds := entries(v)
	if len(seeds) == 0 && v != "" {
		return fmt.Errorf("%q has no address: expected host:port of another node, or leave it out for a single-node cluster", v)
	}
	*to = seeds
	return nil
}

// setDuration accepts durations from least to most. least is 0, or 1 ns if the duration must be above 0.
func setDuration(to *time.Duration, v string, least, most time.Duration) error {
	d, err := input.Duration(v)
	if err == nil && d >= least && d <= most {
		*to = d
		return nil
	}
	want := "expected one such as 100ms, 5s or 1h, above 0"
	if least == 0 {
		want = "expected one such as 100ms, 5s or 1h, 0s or more"
	}
	if most != noMaximum {
		want += ", at most " + most.String()
	}
	return fmt.Errorf("%q is not a valid duration: %s", v, want)
}

func setNumber(to *int, v string, least, most int) error {
	n, err := limits.ParseNumber(v)
	if unclear, ok := errors.AsType[*input.ThousandsError](err); ok {
		return unclear
	}
	if err != nil || n < int64(least) || n > int64(most) {
		return fmt.Errorf("%q is not a valid number: expected %d to %d", v, least, most)
	}
	*to = int(n)
	return nil
}

func setSwitch(to *bool, v string) (err error) {
	*to, err = input.Bool(v)
	return err
}

func setPrefixes(to *[]netip.Prefix, v string) (err error) {
	*to, err = identity.ParsePrefixes(v)
	return err
}

// setCallers is like setPrefixes, but rejects a value without entries, such as ",", which would silently select the
// default networks.
func setCallers(to *[]netip.Prefix, v string) error {
	if err := setPrefixes(to, v); err != nil {
		return err
	}
	if len(*to) == 0 && v != "" {
		return fmt.Errorf("%q names no network: expected at least one, or leave the setting out for loopback and private networks", v)
	}
	return nil
}

// entries returns the entries of a comma-separated list without the empty ones.
func entries(v string) []string {
	var list []string
	for e := range strings.SplitSeq(v, ",") {
		e = strings.TrimSpace(e)
		if e != "" {
			list = append(list, e)
		}
	}
	return list
}
