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
	smallQuery = 64 << 10
	// maxQueries is the number of requests that may be decoded, evaluated or answered concurrently.
	maxQueries = 4
	// sendTimeout is how long a client may take to read a response.
	sendTimeout = 30 * time.Second
	// maxLearnedTargets limits the prefixes in a baseline query. It is far more than one customer
	// has.
	maxLearnedTargets = 10_000
)

// queryLimits bounds the memory used by queries, in proportion to the collector's memory.
type limits struct {
	// maxOctets and maxValues limit the size and the number of JSON values of a request. A query
	// may have a match for each of thousands of links, with about 15 values each.
	octets, values int
	rows           int // maxRows limits the rows of a result. Each row uses about 1 kB.
	large, running chan struct{}
}

func newLimits(memory int64) limits {
	return limits{
		octets: int(min(max(memory/8, 8<<20), 64<<20)), values: int(min(max(memory/256, 400_000), 4_000_000)),
		rows:  int(min(max(memory/1024, 100_000), flow.MaxRows)),
		large: make(chan struct{}, 1), running: make(chan struct{}, maxQueries),
	}
}

// acquireSlot waits for a free slot in a semaphore. It returns false if ctx is done first.
func acquire(ctx context.Context, places chan struct{}) bool {
	select {
	case places <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// readBody returns a JSON decoder for the body of a request, or an error with its HTTP status. It
// limits the number of JSON values as well as the size, because an empty value of three octets can
// occupy a hundred octets after decoding.
func (l *limits) read(r *http.Request) (*json.Decoder, int, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, int64(l.octets)+1))
	if err != nil {
		return nil, http.StatusBadRequest, fmt.Errorf("cannot read the question: %w", err)
	}
	if len(body) > l.octets || bytes.Count(body, []byte(",")) > l.values {
		return nil, http.StatusRequestEntityTooLarge,
			fmt.Errorf("the query exceeds %d MiB or %d JSON values: raise the collector's --memory", l.octets>>20, l.values)
	}
	return json.NewDecoder(bytes.NewReader(body)), http.StatusOK, nil
}
