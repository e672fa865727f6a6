package webhook

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/apierror"
)

const (
	maxUploads    = 16              // concurrent body reads per webhook
	uploadTimeout = 5 * time.Second // time limit for reading a body
)

// uploadTracker limits the number of request bodies that a webhook reads concurrently. An HMAC can
// be verified only after the whole body is read, so unauthenticated clients reach this stage. At
// the limit the oldest upload is aborted, so that slow senders cannot lock out others.
type uploadTracker struct {
	mu  sync.Mutex // guards all
	all []*http.ResponseController
}

// begin registers an upload and sets its read deadline, aborting the oldest upload if the limit is
// reached. The caller must call the returned function when the body has been read.
func (u *uploadTracker) begin(rc *http.ResponseController) (end func()) {
	u.mu.Lock()
	defer u.mu.Unlock()
	// This fails only for a writer that is not backed by a connection.
	_ = rc.SetReadDeadline(time.Now().Add(uploadTimeout))
	if len(u.all) == maxUploads {
		_ = u.all[0].SetReadDeadline(time.Now())
		u.all = u.all[1:]
	}
	u.all = append(u.all, rc)
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.all = slices.DeleteFunc(u.all, func(one *http.ResponseController) bool { return one == rc })
		// Clear the deadline, or it would abort the request during evaluation.
		_ = rc.SetReadDeadline(time.Time{})
	}
}

// readBody reads the request body. It returns an error if the body is too large, arrives too
// slowly, or has too many or too deeply nested JSON values.
func (h *activeHook) readBody(w http.ResponseWriter, r *http.Request) ([]byte, error) {
	limit := int64(MaxBody)
	if h.Proof == HMAC {
		limit = MaxSigned
	}
	if r.ContentLength > limit {
		return nil, apierror.BodyTooLong(limit).Err()
	}
	defer h.uploads.begin(http.NewResponseController(w))()
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if _, long := errors.AsType[*http.MaxBytesError](err); long {
		return nil, apierror.BodyTooLong(limit).Err()
	}
	if err != nil {
		return nil, unavailableError("the body was not received completely in time", time.Second)
	}
	if api.HeavyJSON(body) {
		return nil, malformedError("body", "it has too many elements, or is nested too deeply", "post fewer signals at once")
	}
	return body, nil
}
