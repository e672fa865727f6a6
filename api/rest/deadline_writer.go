package rest

import (
	"net/http"
	"slices"
	"time"
)

// deadlineWriter writes a response in chunks and renews the write deadline for each chunk, so that
// a slow but steady client can read a response of any size. It also records whether anything was
// written.
type deadlineWriter struct {
	http.ResponseWriter
	rc    *http.ResponseController
	wrote bool
}

func newDeadlineWriter(w http.ResponseWriter) *deadlineWriter {
	return &deadlineWriter{ResponseWriter: w, rc: http.NewResponseController(w)}
}

// Unwrap returns the underlying writer, for use by http.ResponseController.
func (p *deadlineWriter) Unwrap() http.ResponseWriter { return p.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (p *deadlineWriter) WriteHeader(code int) {
	p.wrote = true
	p.ResponseWriter.WriteHeader(code)
}

// Write implements io.Writer.
func (p *deadlineWriter) Write(b []byte) (written int, err error) {
	p.wrote = true
	for piece := range slices.Chunk(b, writeChunkSize) {
		// The error is ignored. It occurs if the writer is not backed by a connection.
		_ = p.rc.SetWriteDeadline(time.Now().Add(chunkWriteTimeout))
		n, err := p.ResponseWriter.Write(piece)
		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
