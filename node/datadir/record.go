package datadir

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"
)

// The kinds of records.
const (
	kindOwner     = 1
	kindTime      = 2
	kindPartition = 3
	kindEnd       = 4
	kindEntry     = 5
)

const (
	magic            = "tokenring\r\n\x00"
	format           = 1
	fileHeaderSize   = len(magic) + 8 // magic, format and checksum
	recordHeaderSize = 9              // kind, length and checksum
	checksumSize     = 4              // CRC-32C
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendChecksum appends the checksum of b[from:].
func appendChecksum(b []byte, from int) []byte {
	return binary.LittleEndian.AppendUint32(b, crc32.Checksum(b[from:], castagnoli))
}

// checksumMatches reports whether b ends with the checksum of its other bytes.
func checksumMatches(b []byte) bool {
	end := len(b) - checksumSize
	return crc32.Checksum(b[:end], castagnoli) == binary.LittleEndian.Uint32(b[end:])
}

func appendFileHeader(b []byte) []byte {
	from := len(b)
	b = append(b, magic...)
	b = binary.LittleEndian.AppendUint32(b, format)
	return appendChecksum(b, from)
}

// formatOf returns the format version in a file's header, or 0 if the header is damaged.
func formatOf(file io.ReaderAt) (uint32, error) {
	head := make([]byte, fileHeaderSize)
	switch _, err := file.ReadAt(head, 0); {
	case errors.Is(err, io.EOF):
		return 0, nil
	case err != nil:
		return 0, err
	case string(head[:len(magic)]) != magic || !checksumMatches(head):
		return 0, nil
	}
	return binary.LittleEndian.Uint32(head[len(magic):]), nil
}

func appendRecord(b []byte, kind byte, body []byte) []byte {
	from := len(b)
	b = append(b, kind)
	b = binary.LittleEndian.AppendUint32(b, uint32(len(body)))
	b = appendChecksum(b, from)
	return appendChecksum(append(b, body...), from+recordHeaderSize)
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// A decoder reads the fields of a record's body in order. If a field is missing or out of range, it sets bad, and all later
// fields are zero.
type decoder struct {
	rest []byte
	bad  bool
}

func (d *decoder) fail() {
	d.rest, d.bad = nil, true
}

func (d *decoder) uvarint() uint64 {
	n, size := binary.Uvarint(d.rest)
	if size <= 0 {
		d.fail()
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// nonNegative reads an unsigned varint that must fit into an int64.
func (d *decoder) nonNegative() int64 {
	n := d.uvarint()
	if n > math.MaxInt64 {
		d.fail()
		return 0
	}
	return int64(n)
}

// count reads the length of a list whose elements take at least size bytes each. It fails if the rest of the body is too short
// for them, so a corrupt length cannot cause a large allocation.
func (d *decoder) count(size int) int {
	n := d.uvarint()
	if n > uint64(len(d.rest)/size) {
		d.fail()
		return 0
	}
	return int(n)
}

func (d *decoder) text() string {
	n := d.count(1)
	s := string(d.rest[:n])
	d.rest = d.rest[n:]
	return s
}
