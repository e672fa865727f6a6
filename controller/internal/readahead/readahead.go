// Package readahead runs a producer in a goroutine ahead of its consumer. Packages controller and
// codec use it when a node starts, to decode the raft log and the snapshot while earlier records
// are applied.
package readahead

import (
	"iter"
	"sync"
)

// Values are passed in batches, because passing them singly would wake the other goroutine for each
// one.
const (
	batchSize        = 64
	maxQueuedBatches = 16
)

// Seq calls the producer function read in a separate goroutine, and returns an iterator over the
// values that it passes to its callback put. If the producer fails, the iterator yields its error
// last. The producer must return once put returns false. Running it concurrently pays off because
// decoding a log takes as long as applying it.
func Seq[T any](read func(put func(T) bool) error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		batches, stop := make(chan []T, maxQueuedBatches), make(chan struct{})
		var reader sync.WaitGroup
		defer reader.Wait()
		defer close(stop)
		var err error
		reader.Go(func() {
			defer close(batches)
			err = sendBatches(read, batches, stop)
		})
		for batch := range batches {
			for _, v := range batch {
				if !yield(v, nil) {
					return
				}
			}
		}
		if err != nil {
			var none T
			yield(none, err)
		}
	}
}

// sendBatches calls the producer function read and sends its values to the given channel in
// batches, until the producer returns or the channel stop is closed.
func sendBatches[T any](read func(put func(T) bool) error, to chan<- []T, stop <-chan struct{}) error {
	var batch []T
	send := func() bool {
		select {
		case to <- batch:
			batch = nil
			return true
		case <-stop:
			return false
		}
	}
	defer send()
	return read(func(v T) bool {
		batch = append(batch, v)
		return len(batch) < batchSize || send()
	})
}
