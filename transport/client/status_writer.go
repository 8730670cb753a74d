package client

import (
	"bufio"
	"io"
	"net"
	"net/http"
)

// A statusWriter calls a function before the status of a response is written.
type statusWriter struct {
	http.ResponseWriter
	responded func(status int) // nil after the call
}

func (w *statusWriter) note(status int) {
	if responded := w.responded; responded != nil {
		w.responded = nil
		responded(status)
	}
}

func (w *statusWriter) WriteHeader(status int) {
	if status >= http.StatusOK || status == http.StatusSwitchingProtocols { // others are interim responses
		w.note(status)
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *statusWriter) Write(b []byte) (int, error) {
	w.note(http.StatusOK)
	return w.ResponseWriter.Write(b)
}

func (w *statusWriter) ReadFrom(r io.Reader) (int64, error) {
	w.note(http.StatusOK)
	return io.Copy(w.ResponseWriter, r)
}

// CloseNotify is deprecated, but routers such as Gin still expect it.
func (w *statusWriter) CloseNotify() <-chan bool {
	if notifier, ok := w.ResponseWriter.(interface{ CloseNotify() <-chan bool }); ok {
		return notifier.CloseNotify()
	}
	return nil
}

func (w *statusWriter) Flush() { _ = w.FlushError() } // the next write reports the error

func (w *statusWriter) FlushError() error {
	w.note(http.StatusOK)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Hijack leaves the request counted, since its status is not known.
func (w *statusWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffers, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil {
		w.responded = nil
	}
	return conn, buffers, err
}

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
