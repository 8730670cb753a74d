package daemon

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/transport/secure"
)

// certificates come from files, and are read again when the files change.
type certificates struct {
	*secure.Certificates
	files []given           // the certificate, its key and, if the setting is given, the CA certificates
	sum   [sha256.Size]byte // of their contents
}

// readCertificates reads the file of each setting in names, and parses their contents with read.
func readCertificates(all values, read func(...[]byte) (*secure.Certificates, error), names ...string) (*certificates, error) {
	c := &certificates{}
	var data [][]byte
	for _, name := range names {
		text, err := readFile(all[name].value)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", all[name].origin, err)
		}
		c.files, data = append(c.files, all[name]), append(data, text)
	}
	c.sum = sumOf(data...)
	var err error
	c.Certificates, err = read(data...)
	return c, c.nameFile(err)
}

// nameFile adds to an error which file it is about.
func (c *certificates) nameFile(err error) error {
	if fe, ok := errors.AsType[*secure.FileError](err); ok {
		return fmt.Errorf("%s: read %s: %w", c.files[fe.File].origin, c.files[fe.File].value, err)
	}
	return err
}

// watch returns the watcher of the files. shownTo is "nodes" or "clients", to whom the certificate is presented.
func (c *certificates) watch(shownTo string, log *slog.Logger) *watcher {
	var paths []string
	for _, f := range c.files {
		paths = append(paths, f.value)
	}
	return watchSecrets("certificates", paths, c.sum, log,
		func(data [][]byte) error { return c.nameFile(c.Replace(data...)) },
		func() []any { return []any{"for", shownTo, "until", c.Expires()} })
}

// register registers a metric with the time at which the certificate expires.
func (c *certificates) register(shownTo string, r prometheus.Registerer) {
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "tokenring_certificate_expiry_timestamp_seconds",
		Help:        "Unix time at which the certificate in use expires. The label distinguishes the certificate for clients from the one for peers.",
		ConstLabels: prometheus.Labels{"to": shownTo},
	}, func() float64 { return float64(c.Expires().Unix()) }))
}
