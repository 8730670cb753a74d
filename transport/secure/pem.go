package secure

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"regexp"
)

// encoding/pem skips every block that it cannot read. If it skipped a CA, the nodes of that CA would be rejected
// without any message. So this file finds the blocks itself and decodes each separately, which makes a damaged one an
// error. It also tolerates a byte-order mark, and a missing newline between concatenated files.

// marker matches the BEGIN or END line of a block. It also matches one that was cut off or changed by an
// editor, so that an error can name it.
var marker = regexp.MustCompile(`[-–—]{2,5}[ \t]*(BEGIN|END) ([^-–—\r\n]*)[-–—]{0,5}`)

// content matches a line inside a block. If there is such a line outside of all blocks, a marker was lost or
// changed beyond recognition.
var content = regexp.MustCompile(`(?m)^[ \t]*[A-Za-z0-9+/]{40,}={0,2}[ \t\r]*$`)

// A block is the text from a BEGIN line to its END line.
type block struct {
	text []byte
	kind string // such as CERTIFICATE
	line int    // of the BEGIN line in the file, from 1
}

// blocksOf returns the blocks of a file. If a block has no end or no beginning, it returns an error and the
// blocks up to there. Text between blocks is ignored, and so are blocks that are commented out with a #.
func blocksOf(file []byte) ([]block, error) {
	var list []block
	if at := bytes.IndexByte(file, 0); at >= 0 {
		return nil, fmt.Errorf("line %d: this is not UTF-8 text: save the PEM file as UTF-8", lineAt(file, at))
	}
	begin := -1  // where the block begins that has no end yet; -1 if there is none
	outside := 0 // where the text after the last block begins
	for _, m := range marker.FindAllSubmatchIndex(file, -1) {
		before := file[bytes.LastIndexByte(file[:m[0]], '\n')+1 : m[0]]
		if bytes.HasPrefix(bytes.TrimSpace(before), []byte("#")) {
			continue
		}
		begins := string(file[m[2]:m[3]]) == "BEGIN"
		kind := string(file[m[4]:m[5]])
		line := lineAt(file, m[0])
		if begin < 0 {
			if err := onlyText(file, outside, m[0]); err != nil {
				return list, err
			}
		}
		switch {
		case begins && begin >= 0:
			return list, list[len(list)-1].fail("has no end")
		case begins:
			begin, list = m[0], append(list, block{kind: kind, line: line})
		case begin < 0:
			return list, fmt.Errorf("line %d: the block that ends here (%s) has no beginning", line, kind)
		default:
			list[len(list)-1].text = file[begin:m[1]]
			begin, outside = -1, m[1]
		}
	}
	if begin >= 0 {
		return list, list[len(list)-1].fail("has no end")
	}
	return list, onlyText(file, outside, len(file))
}

func lineAt(file []byte, at int) int { return 1 + bytes.Count(file[:at], []byte("\n")) }

// onlyText returns an error if the text between two blocks looks like a part of a block.
func onlyText(file []byte, from, to int) error {
	if found := content.FindIndex(file[from:to]); found != nil {
		return fmt.Errorf("line %d: this looks like a part of a certificate, but no line -----BEGIN CERTIFICATE----- precedes it",
			lineAt(file, from+found[0]))
	}
	return nil
}

func (b block) fail(why string) error {
	return fmt.Errorf("line %d: the block that begins here (%s) %s", b.line, b.kind, why)
}

// joined returns blocks as one text that the library can read.
func joined(list []block) []byte {
	var text []byte
	for _, b := range list {
		text = append(append(text, b.text...), '\n')
	}
	return text
}

// authoritiesOf parses a CA file, which must contain only certificates.
func authoritiesOf(file []byte) ([]*x509.Certificate, error) {
	list, err := blocksOf(file)
	if err != nil {
		return nil, err
	}
	return certificatesOf(list)
}

// chainOf returns the certificates of a file that may also contain their key, and the text of all blocks for
// the library.
func chainOf(file []byte) (chain []*x509.Certificate, text []byte, err error) {
	list, err := blocksOf(file)
	if err != nil {
		return nil, nil, err
	}
	var shown []block
	for _, b := range list {
		if b.kind == "CERTIFICATE" {
			shown = append(shown, b)
		}
	}
	chain, err = certificatesOf(shown)
	return chain, joined(list), err
}

func certificatesOf(list []block) ([]*x509.Certificate, error) {
	if len(list) == 0 {
		return nil, errNone
	}
	var certs []*x509.Certificate
	for _, b := range list {
		decoded, _ := pem.Decode(b.text)
		if decoded == nil {
			return nil, b.fail("is damaged: expected a certificate in PEM")
		}
		cert, err := x509.ParseCertificate(decoded.Bytes)
		if err != nil {
			return nil, b.fail("is not a certificate: " + err.Error())
		}
		certs = append(certs, cert)
	}
	return certs, nil
}
