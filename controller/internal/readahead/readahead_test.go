package readahead

import (
	"errors"
	"io"
	"testing"
)

// TestSeqYieldsValuesInOrderThenError checks that Seq yields all values in order, followed by the
// producer's error if there is one.
func TestSeqYieldsValuesInOrderThenError(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		n    int
		end  error
	}{
		{"none", 0, nil},
		{"whole batches", 2 * maxQueuedBatches * batchSize, nil},
		{"an error", batchSize + 1, io.ErrUnexpectedEOF},
	} {
		got := 0
		var last error
		for v, err := range Seq(func(put func(int) bool) error {
			for i := range c.n {
				put(i)
			}
			return c.end
		}) {
			if last = err; err != nil {
				break
			}
			if v != got {
				t.Fatalf("%s: got value %d, want %d", c.name, v, got)
			}
			got++
		}
		if got != c.n || !errors.Is(last, c.end) {
			t.Errorf("%s: got %d values and error %v, want %d and %v", c.name, got, last, c.n, c.end)
		}
	}
}

// TestSeqStopsProducerOnBreak checks that the producer has returned by the time the consumer leaves
// the loop, and that it read only a bounded number of values ahead.
func TestSeqStopsProducerOnBreak(t *testing.T) {
	t.Parallel()
	read, ended := 0, false
	for range Seq(func(put func(int) bool) error {
		for put(read) {
			read++
		}
		ended = true
		return nil
	}) {
		break
	}
	if most := (maxQueuedBatches + 2) * batchSize; !ended || read > most {
		t.Errorf("producer returned = %t after %d values, want true after at most %d", ended, read, most)
	}
}
