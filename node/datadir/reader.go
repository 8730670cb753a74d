package datadir

import (
	"encoding/binary"
	"errors"
	"io"
)

// A reader reads the records of a file, and skips damaged ones.
type reader struct {
	file    io.ReaderAt
	size    int64 // of the file
	at      int64 // offset after the last intact record
	damaged bool  // unreadable data was skipped before that offset
	body    []byte
}

var (
	errDamaged   = errors.New("the record is damaged")
	errTruncated = errors.New("the file ends before the record does")
)

// next returns the next intact record, or io.EOF. The body is valid until the next call.
func (r *reader) next() (kind byte, body []byte, err error) {
	if r.at == r.size {
		return 0, nil, io.EOF
	}
	kind, next, err := r.read(r.at)
	if errors.Is(err, errDamaged) || errors.Is(err, errTruncated) {
		var from int64
		from, err = r.resync(next)
		if err != nil {
			return 0, nil, err
		}
		r.damaged = true
		kind, next, err = r.read(from)
	}
	if err != nil {
		return 0, nil, err
	}
	r.at = next
	return kind, r.body, nil
}

// all calls each for every intact record that is left. The body is valid during the call.
func (r *reader) all(each func(kind byte, body []byte)) error {
	for {
		kind, body, err := r.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		each(kind, body)
	}
}

// read reads the record at an offset into r.body, and returns the offset of the next one. After an error that offset is 0,
// unless only the body is damaged.
func (r *reader) read(at int64) (kind byte, next int64, err error) {
	if r.size-at < recordHeaderSize {
		return 0, 0, errTruncated
	}
	var header [recordHeaderSize]byte
	if _, err := r.file.ReadAt(header[:], at); err != nil {
		return 0, 0, err
	}
	if !checksumMatches(header[:]) {
		return 0, 0, errDamaged
	}
	length := int64(binary.LittleEndian.Uint32(header[1:]))
	next = at + recordHeaderSize + length + checksumSize
	if next > r.size {
		return 0, 0, errTruncated
	}
	if int64(cap(r.body)) < length+checksumSize {
		r.body = make([]byte, length+checksumSize)
	}
	r.body = r.body[:length+checksumSize]
	if _, err := r.file.ReadAt(r.body, at+recordHeaderSize); err != nil {
		return 0, 0, err
	}
	if !checksumMatches(r.body) {
		return 0, next, errDamaged
	}
	r.body = r.body[:length]
	return header[0], next, nil
}

// resync returns the offset of the next intact record after r.at, or io.EOF. The argument is where the damaged record ends
// according to its header, or 0 if unknown. That offset is tried before the file is scanned.
func (r *reader) resync(first int64) (int64, error) {
	if first == r.size {
		return 0, io.EOF
	}
	if first > 0 {
		if _, _, err := r.read(first); err == nil {
			return first, nil
		}
	}
	window := make([]byte, 64<<10)
	for from := r.at + 1; from+recordHeaderSize <= r.size; from += int64(len(window) - recordHeaderSize + 1) {
		n, err := r.file.ReadAt(window[:min(int64(len(window)), r.size-from)], from)
		if err != nil {
			return 0, err
		}
		for i := 0; i+recordHeaderSize <= n; i++ {
			if !checksumMatches(window[i : i+recordHeaderSize]) {
				continue
			}
			if _, _, err := r.read(from + int64(i)); err == nil {
				return from + int64(i), nil
			}
		}
	}
	return 0, io.EOF
}

// hasTornTail reports whether the bytes after the last intact record look like a write that a power loss interrupted: the file
// ends inside a record, or it has its new length but ends in zeros.
func (r *reader) hasTornTail() (bool, error) {
	_, _, err := r.read(r.at)
	if errors.Is(err, errTruncated) {
		return true, nil
	}
	if !errors.Is(err, errDamaged) {
		return false, err
	}
	var end [checksumSize]byte
	_, err = r.file.ReadAt(end[:], r.size-checksumSize)
	return end == [checksumSize]byte{}, err
}
