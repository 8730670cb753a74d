package request

import (
	"strconv"
	"time"
	"unicode/utf8"

	"github.com/tokenring/tokenring/node"
)

// AppendResponse appends a response without an error as JSON.
func AppendResponse(b []byte, r *Response) []byte {
	b = AppendAnswer(b, r.Answer, NewFigures(r.Answer))
	if r.Results == nil {
		return b
	}
	b = append(b[:len(b)-1], `,"results":[`...) // in place of the closing brace
	for i := range r.Results {
		if i > 0 {
			b = append(b, ',')
		}
		b = AppendAnswer(b, &r.Results[i], NewFigures(&r.Results[i]))
	}
	return append(b, "]}"...)
}

// AppendAnswer appends an answer as JSON.
func AppendAnswer(b []byte, a *node.Answer, f Figures) []byte {
	b = append(b, `{"allowed":`...)
	b = strconv.AppendBool(b, a.Allowed)
	b = append(b, `,"limit":`...)
	b = AppendString(b, a.Limit)
	b = append(b, `,"key":`...)
	b = AppendString(b, a.Key)
	b = append(b, `,"burst":`...)
	b = strconv.AppendInt(b, f.Burst, 10)
	b = append(b, `,"remaining":`...)
	b = strconv.AppendInt(b, f.Remaining, 10)
	b = append(b, `,"retry_after_ms":`...)
	b = strconv.AppendInt(b, InUnits(f.RetryAfter, time.Millisecond), 10)
	b = append(b, `,"reset_after_ms":`...)
	b = strconv.AppendInt(b, InUnits(f.ResetAfter, time.Millisecond), 10)
	b = append(b, `,"degraded":`...)
	b = strconv.AppendBool(b, a.Degraded)
	if a.ShadowDenied {
		b = append(b, `,"shadow_denied":true`...)
	}
	if a.Wait > 0 {
		b = strconv.AppendInt(append(b, `,"wait_ms":`...), InUnits(a.Wait, time.Millisecond), 10)
	}
	if a.Paused {
		b = strconv.AppendInt(append(b, `,"paused_for_ms":`...), InUnits(a.LockedFor, time.Millisecond), 10)
	} else if a.LockedFor > 0 {
		b = append(b, `,"locked":true`...)
	}
	if a.BannedFor != 0 {
		b = append(b, `,"banned":true`...)
	}
	if a.Plan != "" {
		b = AppendString(append(b, `,"plan":`...), a.Plan)
	}
	if a.Kind == node.Quota && a.Period != 0 && !a.Degraded {
		b = strconv.AppendInt(append(b, `,"used":`...), a.Used, 10)
	}
	if a.Period != 0 {
		b = append(a.Period.Append(append(b, `,"period":"`...)), '"')
	}
	if a.Lease != "" {
		b = append(b, `,"lease":`...)
		b = AppendString(b, a.Lease)
	}
	b = append(b, `,"node":`...)
	b = AppendString(b, a.Node)
	return append(b, '}')
}

// AppendError appends an error as JSON.
func AppendError(b []byte, e *Error) []byte {
	b = append(b, `{"error":{"code":`...)
	b = AppendString(b, string(e.Code))
	b = append(b, `,"message":`...)
	b = AppendString(b, e.Message)
	return append(b, "}}"...)
}

// AppendString appends s as a JSON string. Bytes that are not valid UTF-8 become replacement characters.
func AppendString(b []byte, s string) []byte {
	const hex = "0123456789abcdef"
	b = append(b, '"')
	start := 0
	for i := 0; i < len(s); {
		c := s[i]
		if c >= ' ' && c != '"' && c != '\\' && c < utf8.RuneSelf {
			i++
			continue
		}
		r, size := utf8.DecodeRuneInString(s[i:])
		if r != utf8.RuneError && c >= utf8.RuneSelf {
			i += size
			continue
		}
		b = append(b, s[start:i]...)
		switch {
		case c == '"' || c == '\\':
			b = append(b, '\\', c)
		case c == '\n':
			b = append(b, `\n`...)
		case c < ' ':
			b = append(b, '\\', 'u', '0', '0', hex[c>>4], hex[c&15])
		default:
			b = utf8.AppendRune(b, utf8.RuneError)
		}
		i += size
		start = i
	}
	b = append(b, s[start:]...)
	return append(b, '"')
}
