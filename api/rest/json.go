package rest

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/internal/config/manifest"
	"github.com/tidegate/tidegate/internal/config/strict"
)

// marshaler defines the gateway's JSON encoding. It uses the field names of the .proto files, emits
// unpopulated fields, and rejects unknown fields and trailing data.
type marshaler struct{ runtime.JSONPb }

func newMarshaler() *marshaler {
	return &marshaler{runtime.JSONPb{MarshalOptions: protojson.MarshalOptions{UseProtoNames: true, EmitUnpopulated: true}}}
}

// NewDecoder implements runtime.Marshaler. If r is a lineReader, the decoder reads one message per
// line. Otherwise it reads all of r as one message, so the caller must have limited the size of the
// body.
func (m *marshaler) NewDecoder(r io.Reader) runtime.Decoder {
	next := func() ([]byte, error) {
		var data bytes.Buffer
		b, whole := r.(*unaryBody)
		if whole && b.refused == nil {
			data.Grow(int(min(max(b.length, 0), MaxBody)) + bytes.MinRead)
		}
		_, err := data.ReadFrom(r)
		if err == nil && len(bytes.TrimSpace(data.Bytes())) == 0 {
			err = io.EOF // grpc-gateway treats io.EOF as an empty request.
		}
		if err == nil && whole && api.HeavyJSON(data.Bytes()) {
			b.refused = decodeLimitStatus().Err()
			err = b.refused
		}
		return data.Bytes(), err
	}
	l, stream := r.(*lineReader)
	if stream {
		next = l.nextLine
	}
	return runtime.DecoderFunc(func(v any) error {
		data, err := next()
		if err != nil {
			return err
		}
		msg, ok := v.(proto.Message)
		if !ok {
			return fmt.Errorf("cannot read JSON into a %T", v)
		}
		// JSONPb's own decoder is not used, because it ignores data after the first object.
		err = (protojson.UnmarshalOptions{}).Unmarshal(data, msg)
		if err != nil {
			err = unmarshalFileSyntax(data, msg, err)
		}
		if err != nil && stream {
			return l.recordLineError(err)
		}
		return err
	})
}

// unmarshalFileSyntax makes a second attempt to decode JSON that protojson rejected with protoErr.
// It accepts values as they are written in document files, such as 30m for 1800s. If this attempt
// fails on a value, it returns the more specific error for that value. If the problem is in a key
// or in the structure, it returns protoErr.
func unmarshalFileSyntax(data []byte, msg proto.Message, protoErr error) error {
	err := manifest.Unmarshal(data, msg)
	if err == nil {
		return nil
	}
	wrong, ok := errors.AsType[*strict.Error](err)
	badKey := strings.Contains(protoErr.Error(), "unknown field") || strings.Contains(protoErr.Error(), "duplicate field")
	if !ok || wrong.Problems[0].Key == "" || badKey {
		return protoErr
	}
	return fmt.Errorf("parsing field %q: %s", wrong.Problems[0].Key, wrong.Problems[0].Text)
}

// StreamContentType implements runtime.StreamContentType.
func (m *marshaler) StreamContentType(any) string { return "application/x-ndjson" }

// unaryBody is the body of a unary request. It records why the body was rejected, so that
// statusForError can report it.
type unaryBody struct {
	io.ReadCloser
	length   int64 // Content-Length, or -1 if unknown
	tooLarge bool
	refused  error // status error returned by every Read
}

// Read implements io.Reader.
func (b *unaryBody) Read(p []byte) (int, error) {
	if b.refused != nil {
		return 0, b.refused
	}
	n, err := b.ReadCloser.Read(p)
	if _, ok := errors.AsType[*http.MaxBytesError](err); ok {
		b.tooLarge = true
	}
	return n, err
}

// isLargerThanPart reports whether the body is larger than api.PartSize. If the length is unknown,
// it buffers enough of the body to find out.
func (b *unaryBody) isLargerThanPart() bool {
	if b.length >= 0 {
		return b.length > api.PartSize
	}
	r := bufio.NewReaderSize(b.ReadCloser, api.PartSize+1)
	start, _ := r.Peek(api.PartSize + 1) // A read error is left for later reads to return.
	b.ReadCloser = struct {
		io.Reader
		io.Closer
	}{r, b.ReadCloser}
	return len(start) > api.PartSize
}

// errLineTooLong reports that a line of a streamed request exceeds MaxBody.
var errLineTooLong = fmt.Errorf("a line is longer than %d bytes", MaxBody)

// lineReader reads a streamed request body with one JSON message per line. It records the error of
// an invalid line, because grpc-gateway reads the body in its own goroutine and does not pass such
// errors on.
type lineReader struct {
	io.Closer
	r *bufio.Reader
	// singleRequest is true if the lines are the parts of one request, so that an invalid line must
	// fail the whole request.
	singleRequest bool

	mu  sync.Mutex // guards err
	err error
}

func newLineReader(b io.ReadCloser) *lineReader {
	return &lineReader{Closer: b, r: bufio.NewReaderSize(b, 64<<10)}
}

// Read always fails. It exists so that a lineReader can be used as a request body; the decoder
// calls nextLine instead.
func (l *lineReader) Read([]byte) (int, error) {
	return 0, errors.New("a stream can only be read line by line")
}

// nextLine returns the next non-blank line, or io.EOF at the end of the body.
func (l *lineReader) nextLine() ([]byte, error) {
	for {
		var line []byte
		for {
			part, err := l.r.ReadSlice('\n')
			if len(line)+len(part) > MaxBody {
				return nil, l.recordLineError(errLineTooLong)
			}
			line = append(line, part...)
			if err == nil || errors.Is(err, io.EOF) && len(bytes.TrimSpace(line)) > 0 {
				break
			}
			if !errors.Is(err, bufio.ErrBufferFull) {
				return nil, err
			}
		}
		if api.HeavyJSON(line) {
			return nil, l.recordLineError(decodeLimitStatus().Err())
		}
		if len(bytes.TrimSpace(line)) > 0 {
			return line, nil
		}
	}
}

// recordLineError records err as the error of an invalid line. It returns err if the lines form a
// single request, and otherwise io.EOF, which ends the stream after the preceding lines.
func (l *lineReader) recordLineError(err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = err
	if l.singleRequest {
		return err
	}
	return io.EOF
}

func (l *lineReader) lineError() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}
