package daemon

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"

	"github.com/spf13/pflag"
	"google.golang.org/grpc/grpclog"
)

// The flags that configure the log.
const (
	LogLevelName  = "log-level"
	LogFormatName = "log-format"
)

// The values of these flags.
var (
	LogLevels  = []string{"debug", "info", "warn", "error"}
	LogFormats = []string{"text", "json"}
)

// setLogFormat accepts one of LogFormats, in any case.
func setLogFormat(json *bool, v string) error {
	*json = strings.EqualFold(v, "json")
	return setOneOf(new(string), strings.ToLower(v), LogFormats...)
}

func (s *Settings) logger(stderr io.Writer) *slog.Logger {
	return newLogger(stderr, s.LogLevel, s.LogJSON).With("id", s.ID)
}

// auditLogger logs info messages even with --log-level warn or error, so that reducing noise does not lose the audit trail.
func (s *Settings) auditLogger(stderr io.Writer) *slog.Logger {
	return newLogger(stderr, min(s.LogLevel, slog.LevelInfo), s.LogJSON).With("id", s.ID)
}

func newLogger(stderr io.Writer, level slog.Level, json bool) *slog.Logger {
	if json {
		return slog.New(slog.NewJSONHandler(stderr, &slog.HandlerOptions{Level: level, ReplaceAttr: asInText}))
	}
	return slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: level}))
}

// asInText gives values the form that they have in the text format: 5s rather than 5000000000.
func asInText(_ []string, a slog.Attr) slog.Attr {
	if v, ok := a.Value.Any().(fmt.Stringer); ok && a.Value.Kind() != slog.KindTime {
		a.Value = slog.StringValue(fmt.Sprint(v)) // unlike v.String(), this accepts a nil pointer
	}
	return a
}

// JSONLogger returns a logger if flags, variables or the settings file select the JSON format, and otherwise nil.
// It also works if other settings are invalid.
func JSONLogger(flags *pflag.FlagSet, environ []string, stderr io.Writer) *slog.Logger {
	return jsonLogger(logFormat(flags, environ), stderr)
}

func jsonLogger(format string, stderr io.Writer) *slog.Logger {
	var json bool
	if setLogFormat(&json, format) != nil || !json {
		return nil
	}
	return newLogger(stderr, slog.LevelInfo, true)
}

// logFormat returns the setting log-format, or "". It ignores the settings file if the settings cannot be read, or if the file can
// be read only once, like a pipe.
func logFormat(flags *pflag.FlagSet, environ []string) string {
	if canReread(flagOrVariable(flags, environ, ConfigName)) {
		if all, err := collect(flags, environ); err == nil {
			return all[LogFormatName].value
		}
	}
	return flagOrVariable(flags, environ, LogFormatName)
}

func flagOrVariable(flags *pflag.FlagSet, environ []string, name string) string {
	if flags.Changed(name) {
		return flags.Lookup(name).Value.String()
	}
	return getenv(environ, Variable(name))
}

func getenv(environ []string, name string) string {
	for _, e := range environ {
		if value, ok := strings.CutPrefix(e, name+"="); ok {
			return value
		}
	}
	return ""
}

// ErrLogged replaces an error that is already in the log, and must not be printed again.
var ErrLogged = errors.New("the error was logged")

// LogExit logs the error that ends the process and returns ErrLogged. If log or err is nil, it returns err.
func LogExit(log *slog.Logger, err error) error {
	if log == nil || err == nil {
		return err
	}
	log.Error("exiting", "error", strings.TrimSpace(err.Error()))
	return ErrLogged
}

// captureLibraries redirects the process-wide loggers, which would write plain text to stderr: those of package
// log, which net/http uses, and of gRPC. It must be called before gRPC is used. The other libraries get a logger
// from the package that imports them.
func captureLibraries(log *slog.Logger) {
	slog.SetLogLoggerLevel(slog.LevelWarn)
	slog.SetDefault(log)
	captureGRPC()
}

// captureGRPC replaces gRPC's logger only once, since gRPC reads it without a lock. gRPC also sends warnings and errors to the
// first (info) writer, so the other two discard their copies.
var captureGRPC = sync.OnceFunc(func() { grpclog.SetLoggerV2(grpclog.NewLoggerV2(grpcWriter{}, io.Discard, io.Discard)) })

// A grpcWriter passes the lines of gRPC's logger to the default logger. Its warnings are about single connections,
// which any client can cause, so they are debug messages.
type grpcWriter struct{}

func (grpcWriter) Write(line []byte) (int, error) {
	head, message, _ := strings.Cut(strings.TrimSpace(string(line)), ": ") // date, time and severity come first
	log := slog.Debug
	if strings.HasSuffix(head, "ERROR") || strings.HasSuffix(head, "FATAL") {
		log = slog.Error
	}
	log(message, "library", "grpc")
	return len(line), nil
}
