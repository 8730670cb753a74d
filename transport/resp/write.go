package resp

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/tokenring/tokenring/transport/request"
)

// A reply gathers answers in the version of the protocol that the client speaks.
type reply struct {
	bytes []byte
	resp3 bool
}

// The types of the protocol that reply.value knows beside nil, int and string.
type (
	status   string // a short text such as OK
	verbatim string // several lines, which redis-cli prints as they are
	list     []any
	pairs    []any // alternating names and values: a map in RESP3, and an array in RESP2
)

const okay = status("OK")

// value writes an answer.
func (r *reply) value(v any) {
	switch v := v.(type) {
	case nil:
		if r.resp3 {
			r.line("_", "")
		} else {
			r.number('$', -1)
		}
	case int:
		r.int(int64(v))
	case status:
		r.line("+", string(v))
	case string:
		r.sized('$', v)
	case verbatim:
		if r.resp3 {
			r.sized('=', "txt:"+string(v))
		} else {
			r.sized('$', string(v))
		}
	case list:
		r.array(len(v))
		r.values(v)
	case pairs:
		if r.resp3 {
			r.number('%', int64(len(v)/2))
		} else {
			r.array(len(v))
		}
		r.values(v)
	default:
		panic(fmt.Sprintf("the Redis protocol has no %T", v))
	}
}

func (r *reply) values(all []any) {
	for _, v := range all {
		r.value(v)
	}
}

func (r *reply) int(n int64) { r.number(':', n) }

// array writes the header of an array of n values.
func (r *reply) array(n int) { r.number('*', int64(n)) }

// fail writes an error, whose text begins with a code in capitals. It may quote the client, so line ends are replaced.
func (r *reply) fail(err error) {
	r.line("-", strings.Map(func(c rune) rune { return max(c, ' ') }, err.Error()))
}

func (r *reply) line(sign, text string) {
	r.bytes = append(append(append(r.bytes, sign...), text...), "\r\n"...)
}

func (r *reply) number(sign byte, n int64) {
	r.bytes = append(strconv.AppendInt(append(r.bytes, sign), n, 10), "\r\n"...)
}

func (r *reply) sized(sign byte, text string) {
	r.number(sign, int64(len(text)))
	r.line("", text)
}

// coded prefixes an error with its Redis error code, ERR or NOPERM.
func coded(err error) error {
	code := "ERR"
	if request.AsError(err).Code == request.PermissionDenied {
		code = "NOPERM"
	}
	return fmt.Errorf("%s %w", code, err)
}
