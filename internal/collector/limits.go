package collector

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
)

const (
	// maxSmallQuerySize is the largest request body, in octets, that all connections may send
	// concurrently. Larger requests are handled one at a time.
	maxSmallQuerySize = 64 << 10
	// maxQueries is the number of requests that may be decoded, evaluated or answered concurrently.
	maxQueries = 4
	// sendTimeout is how long a client may take to read a response.
	sendTimeout = 30 * time.Second
	// maxLearnedTargets limits the prefixes in a baseline query. It is far more than one customer
	// has.
	maxLearnedTargets = 10_000
)

// queryLimits bounds the memory used by queries, in proportion to the collector's memory.
type queryLimits struct {
	// maxOctets and maxValues limit the size and the number of JSON values of a request. A query
	// may have a match for each of thousands of links, with about 15 values each.
	maxOctets, maxValues     int
	maxRows                  int // rows in a result; each uses about 1 kB
	largeSlots, runningSlots chan struct{}
}

func newQueryLimits(memory int64) queryLimits {
	return queryLimits{
		maxOctets: int(min(max(memory/8, 8<<20), 64<<20)), maxValues: int(min(max(memory/256, 400_000), 4_000_000)),
		maxRows:    int(min(max(memory/1024, 100_000), flow.MaxRows)),
		largeSlots: make(chan struct{}, 1), runningSlots: make(chan struct{}, maxQueries),
	}
}

// acquireSlot waits for a free slot in a semaphore. It returns false if ctx is done first.
func acquireSlot(ctx context.Context, slots chan struct{}) bool {
	select {
	case slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// readBody returns a JSON decoder for the body of a request, or an error with its HTTP status. It
// limits the number of JSON values as well as the size, because an empty value of three octets can
// occupy a hundred octets after decoding.
func (l *queryLimits) readBody(r *http.Request) (*json.Decoder, int, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, int64(l.maxOctets)+1))
	if err != nil {
		return nil, http.StatusBadRequest, fmt.Errorf("cannot read the query: %w", err)
	}
	if len(body) > l.maxOctets || bytes.Count(body, []byte(",")) > l.maxValues {
		return nil, http.StatusRequestEntityTooLarge,
			fmt.Errorf("the query exceeds %d MiB or %d JSON values: raise the collector's --memory", l.maxOctets>>20, l.maxValues)
	}
	return json.NewDecoder(bytes.NewReader(body)), http.StatusOK, nil
}
