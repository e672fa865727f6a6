package controller

import (
	"errors"
	"io"
	"testing"
)

// TestReadAhead: all values come in their order, and before the error or the panic that ends them.
func TestReadAhead(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		n    int
		end  func() error
		want error
	}{
		{"none", 0, func() error { return nil }, nil},
		{"whole batches", 2 * batchesAhead * batchAhead, func() error { return nil }, nil},
		{"an error", batchAhead + 1, func() error { return io.ErrUnexpectedEOF }, io.ErrUnexpectedEOF},
		{"a panic", 3, func() error { panic("index out of range") }, ErrCorrupt},
	} {
		got := 0
		var last error
		for v, err := range readAhead(func(put func(int) bool) error {
			for i := range c.n {
				put(i)
			}
			return c.end()
		}) {
			if last = err; err != nil {
				break
			}
			if v != got {
				t.Fatalf("%s: value %d is %d", c.name, got, v)
			}
			got++
		}
		if got != c.n || !errors.Is(last, c.want) {
			t.Errorf("%s: %d values and %v, want %d and %v", c.name, got, last, c.n, c.want)
		}
	}
}

// TestReadAheadStops: reading has ended when the loop over the values is left, and did not get far.
func TestReadAheadStops(t *testing.T) {
	t.Parallel()
	read, ended := 0, false
	for range readAhead(func(put func(int) bool) error {
		for put(read) {
			read++
		}
		ended = true
		return nil
	}) {
		break
	}
	if most := (batchesAhead + 2) * batchAhead; !ended || read > most {
		t.Errorf("ended: %t, after %d values; want %d at most", ended, read, most)
	}
}
