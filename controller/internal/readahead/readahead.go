// Package readahead runs a producer in a goroutine ahead of its consumer. Packages controller and
// codec use it when a node starts, to decode the raft log and the snapshot while earlier records
// are applied.
package readahead

import (
	"iter"
	"sync"
)

// Values are passed in batches, because each single value would wake the other goroutine.
const (
	batchSize        = 64
	maxQueuedBatches = 16
)

// Seq returns an iterator over the values that read passes to put, followed by the error of read,
// if any. read runs in another goroutine, because decoding a log takes as long as applying it. read
// must return once put returns false.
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

// sendBatches calls read and sends its values to the channel to in batches, until read returns or
// stop is closed.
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
