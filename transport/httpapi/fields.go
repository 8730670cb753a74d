package httpapi

import (
	"bytes"
	"encoding/hex"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/request"
)

// inlineFields are the fields of an inline limit. Each is a text or a number.
var inlineFields = slices.Collect(limits.Fields(limits.InCheck))

var (
	commonFields  = "expected limit, key, cost, charge, period, plan, anchor_day, max_wait_ms, pause_ms, dry_run, " + strings.Join(limits.FieldNames(limits.InCheck), ", ")
	paramsAllowed = commonFields + ", limits or costs"
	fieldsAllowed = commonFields + ", limits, keys or costs"
)

// Bit positions in fields.seen, one for each field of a check. They serve to detect a field that is given twice.
const (
	limitBit = iota
	keyBit
	costBit
	chargeBit
	periodBit
	limitsBit
	keysBit
	costsBit
	planBit
	anchorDayBit
	maxWaitBit
	pauseBit
	dryRunBit
	firstInlineBit // followed by one for each further entry of inlineFields
)

// fields is a check as a client sent it. The optional fields of the Request are pointers: they point to the
// values here, so that reading one check after another needs no new memory.
type fields struct {
	request.Request
	key       string
	cost      int64
	anchorDay int64
	maxWaitMS int64
	pauseMS   int64
	seen      uint32  // a bit for each field that was given
	unnamed   bool    // the field limit was given, but is empty, which may be a mistake of the caller
	inline    *inline // nil until the first inline limit, and then reused
	lastLimit string  // the limit name of the previous check, kept to avoid an allocation
}

// inline has the values of an inline limit. It is separate, so that checks of named limits do not pay for clearing it.
type inline struct {
	spec    limits.Spec
	texts   []string // by index in inlineFields
	numbers []int64  // by index in inlineFields
}

// reset prepares f for the next check.
func (f *fields) reset() {
	if f.seen >= 1<<firstInlineBit {
		f.inline.spec = limits.Spec{}
		clear(f.inline.texts)
	}
	*f = fields{inline: f.inline, lastLimit: f.lastLimit}
}

// once notes that a field was given, and reports whether it is the first time.
func (f *fields) once(bit int) bool {
	first := f.seen&(1<<bit) == 0
	f.seen |= 1 << bit
	return first
}

// A place is where the value of a field is stored. One of the pointers is not nil, which tells the type of
// the field.
type place struct {
	text    *string
	number  *int64
	truth   *bool
	list    *[]string
	numbers *[]int64
}

// field returns the bit in seen and the place for the field with that name, or -1 if there is none. It marks
// optional fields as given, which leaveOut can undo.
func (f *fields) field(name []byte) (bit int, at place) {
	switch string(name) {
	case "limit":
		return limitBit, place{text: &f.Limit}
	case "key":
		f.Key = &f.key
		return keyBit, place{text: f.Key}
	case "cost":
		f.Cost = &f.cost
		return costBit, place{number: f.Cost}
	case "limits":
		return limitsBit, place{list: &f.Limits}
	case "keys":
		return keysBit, place{list: &f.Keys}
	case "costs":
		return costsBit, place{numbers: &f.Costs}
	case "plan":
		return planBit, place{text: &f.Plan}
	case "anchor_day":
		f.AnchorDay = &f.anchorDay
		return anchorDayBit, place{number: f.AnchorDay}
	case "max_wait_ms":
		f.MaxWaitMS = &f.maxWaitMS
		return maxWaitBit, place{number: f.MaxWaitMS}
	case "pause_ms":
		f.PauseMS = &f.pauseMS
		return pauseBit, place{number: f.PauseMS}
	case "dry_run":
		return dryRunBit, place{truth: &f.DryRun}
	case "charge":
		return chargeBit, place{truth: &f.Charge}
	case "period":
		return periodBit, place{text: &f.Period}
	}
	for i, field := range inlineFields {
		if field.Name == string(name) {
			return firstInlineBit + i, f.inlineField(i)
		}
	}
	return -1, place{}
}

// inlineField marks an entry of inlineFields as given, and returns the place for its value.
func (f *fields) inlineField(i int) (at place) {
	if f.inline == nil {
		f.inline = &inline{texts: make([]string, len(inlineFields)), numbers: make([]int64, len(inlineFields))}
	}
	if v := inlineFields[i].Of(&f.inline.spec); v.Text != nil {
		at.text = &f.inline.texts[i]
		*v.Text = at.text
	} else {
		at.number = &f.inline.numbers[i]
		*v.Number = at.number
	}
	f.SetAmount(&f.inline.spec.Amount)
	return at
}

// check reads one check into f. The result wrong reports an invalid value, which fails only this check of a batch. err
// fails the whole body, because it is malformed or has an unknown field.
func (d *decoder) check(f *fields) (wrong, err error) {
	f.reset()
	if d.peek() != '{' {
		kind, err := d.skip(maxDepth)
		return request.Invalid("expected an object, not %s", kind), err
	}
	err = d.object(func(name []byte) error {
		bit, at := f.field(name)
		var mistake, err error
		switch {
		case bit < 0:
			return request.Invalid("unknown field %s: %s", request.Quote(string(name)), fieldsAllowed)
		case !f.once(bit):
			mistake = request.Invalid("field %s is given twice", name)
			_, err = d.skip(maxDepth)
		case d.null():
			f.leaveOut(bit)
		case at.text != nil:
			mistake, err = d.textField(name, f, at.text)
		case at.list != nil:
			mistake, err = listField(d, name, "strings", at.list, func(to *string) (error, error) { return d.textField(name, f, to) })
		case at.numbers != nil:
			mistake, err = listField(d, name, "whole numbers", at.numbers, func(to *int64) (error, error) { return d.numberField(name, to) })
		case at.truth != nil:
			mistake, err = d.truthField(name, at.truth)
		default:
			mistake, err = d.numberField(name, at.number)
		}
		if wrong == nil {
			wrong = mistake
		}
		return err
	})
	return wrong, err
}

// leaveOut marks a field whose value is null as absent, since many programs write null for a missing value. It clears the
// pointer that f.field set before the value was read.
func (f *fields) leaveOut(bit int) {
	switch {
	case bit == keyBit:
		f.Key = nil
	case bit == costBit:
		f.Cost = nil
	case bit == anchorDayBit:
		f.AnchorDay = nil
	case bit == maxWaitBit:
		f.MaxWaitMS = nil
	case bit == pauseBit:
		f.PauseMS = nil
	case bit >= firstInlineBit:
		inlineFields[bit-firstInlineBit].Of(&f.inline.spec).Clear()
		f.SetAmount(&f.inline.spec.Amount)
	}
}

func (d *decoder) textField(name []byte, f *fields, to *string) (wrong, err error) {
	if d.peek() != '"' {
		kind, err := d.skip(maxDepth)
		return request.Invalid("%s: expected a string, not %s", name, kind), err
	}
	text, err := d.text()
	f.setText(to, text)
	return nil, err
}

// setText copies a text to one of the fields. Consecutive checks mostly name the same limit, so they share its string.
func (f *fields) setText(to *string, text []byte) {
	if to != &f.Limit || len(text) > limits.MaxNameBytes {
		*to = string(text)
		return
	}
	if string(text) != f.lastLimit {
		f.lastLimit = string(text)
	}
	f.Limit = f.lastLimit
	f.unnamed = len(text) == 0
}

// listField reads a list. item reads one entry, and items names their type for an error message.
func listField[T any](d *decoder, name []byte, items string, to *[]T, item func(*T) (wrong, err error)) (wrong, err error) {
	if d.peek() != '[' {
		kind, err := d.skip(maxDepth)
		return request.Invalid("%s: expected a list of %s, not %s", name, items, kind), err
	}
	list := []T{}
	err = d.sequence('[', ']', func() error {
		if len(list) <= request.MaxLimits { // a longer list is refused later, so its rest is not kept
			var zero T
			list = append(list, zero)
		}
		mistake, err := item(&list[len(list)-1])
		if wrong == nil {
			wrong = mistake
		}
		return err
	})
	*to = list
	return wrong, err
}

func (d *decoder) truthField(name []byte, to *bool) (wrong, err error) {
	switch {
	case d.word("true"):
		*to = true
	case d.word("false"):
	default:
		kind, err := d.skip(maxDepth)
		return request.Invalid("%s: expected true or false, not %s", name, kind), err
	}
	return nil, nil
}

func (d *decoder) numberField(name []byte, to *int64) (wrong, err error) {
	if c := d.peek(); c != '-' && (c < '0' || c > '9') {
		kind, err := d.skip(maxDepth)
		return request.Invalid("%s: expected a whole number, not %s", name, kind), err
	}
	number, err := d.number()
	if err != nil {
		return nil, err
	}
	return parseNumber(name, string(number), to), nil
}

func parseNumber(name []byte, s string, to *int64) error {
	n, ok := input.Whole(s)
	if ok {
		*to = n
		return nil
	}
	// Beyond 2^53, a number with a fraction or an exponent is not exact.
	if size, _ := strconv.ParseFloat(s, 64); math.Abs(size) >= 1<<53 {
		return request.Invalid("%s: %s is out of range", name, request.Quote(s))
	}
	return request.Invalid("%s: %s is not a whole number: expected one such as 1 or 20", name, request.Quote(s))
}

// parseNumbers reads numbers with commas between them.
func parseNumbers(name []byte, s string) ([]int64, error) {
	texts := strings.Split(s, ",")
	numbers := make([]int64, len(texts))
	for i, text := range texts {
		if err := parseNumber(name, text, &numbers[i]); err != nil {
			return nil, err
		}
	}
	return numbers, nil
}

// checks reads a batch. It decodes each check into f, and then calls add with that check's validation error, or nil.
func (d *decoder) checks(f *fields, add func(wrong error)) error {
	seen, count := false, 0
	err := d.object(func(name []byte) error {
		if string(name) != "checks" {
			return request.Invalid("unknown field %s: expected checks", request.Quote(string(name)))
		}
		if seen {
			return request.Invalid("field checks is given twice")
		}
		seen = true
		return d.sequence('[', ']', func() error {
			count++
			if count > request.MaxChecks {
				return request.Invalid("too many checks: expected at most %d", request.MaxChecks)
			}
			wrong, err := d.check(f)
			if err == nil {
				add(wrong)
			}
			return err
		})
	})
	if err != nil {
		return err
	}
	if !seen {
		return request.Invalid("field checks is missing: expected a list of checks")
	}
	return d.end()
}

// unescape is url.QueryUnescape without the copies to and from a string. The result may share memory with raw.
func unescape(raw []byte) (text []byte, err error) {
	if !bytes.ContainsAny(raw, "%+") {
		return raw, nil
	}
	text = make([]byte, 0, len(raw))
	for i := 0; i < len(raw) && err == nil; i++ {
		switch {
		case raw[i] == '+':
			text = append(text, ' ')
		case raw[i] != '%':
			text = append(text, raw[i])
		case i+2 >= len(raw):
			err = hex.ErrLength
		default:
			text, err = hex.AppendDecode(text, raw[i+1:i+3])
			i += 2
		}
	}
	return text, err
}

// query reads a check from the query string of a request into f.
func (f *fields) query(raw []byte) error {
	f.reset()
	for param := range bytes.SplitSeq(raw, []byte("&")) {
		if len(param) == 0 {
			continue
		}
		rawName, rawValue, _ := bytes.Cut(param, []byte("="))
		name, err := unescape(rawName)
		if err != nil {
			return request.Invalid("the query has %s, which is not valid percent-encoding", request.Quote(string(rawName)))
		}
		bit, at := f.field(name)
		if bit < 0 {
			return request.Invalid("unknown parameter %s: %s", request.Quote(string(name)), paramsAllowed)
		}
		if !f.once(bit) {
			return request.Invalid("parameter %s is given twice", name)
		}
		value, err := unescape(rawValue)
		switch {
		case err != nil:
			return request.Invalid("%s: %s is not valid percent-encoding", name, request.Quote(string(rawValue)))
		case at.text != nil:
			f.setText(at.text, value)
		case at.list == &f.Keys:
			return request.Invalid("keys: expected them in the body of a POST, since a key may have any character")
		case at.list != nil:
			*at.list = strings.Split(string(value), ",")
		case at.numbers != nil:
			*at.numbers, err = parseNumbers(name, string(value))
			if err != nil {
				return err
			}
		case at.truth != nil:
			*at.truth, err = input.Bool(string(value))
			if err != nil {
				return request.Invalid("%s: %v", name, err)
			}
		default:
			if err := parseNumber(name, string(value), at.number); err != nil {
				return err
			}
		}
	}
	return nil
}
