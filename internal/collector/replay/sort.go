package replay

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"io"
	"os"
	"slices"
)

// runLength is the number of events that are sorted in memory at a time. They occupy about 30 MB.
const runLength = 100_000

// sorted returns a Source that yields the stored flows of s in time order. It uses an external
// merge sort with runs of the given length.
func (s Source) sorted(length int) Source {
	unsorted := s.Read
	s.Read = func(ctx context.Context, note Note, each func(*Event) bool) {
		var spool spool
		defer spool.close()
		var run []*Event
		var err error
		unsorted(ctx, note, func(e *Event) bool {
			run = append(run, new(*e))
			if len(run) == length {
				err = spool.add(run)
				run = run[:0]
			}
			return err == nil
		})
		if err == nil && len(run) > 0 {
			err = spool.add(run)
		}
		if err != nil {
			note("it was skipped, because it is not in time order and cannot be sorted: %v; set TMPDIR to a disk with free space", err)
			return
		}
		runs := newMerger(spool.runs)
		defer runs.close()
		for e := runs.next(ctx, note); e != nil; e = runs.next(ctx, note) {
			e.Done = runs.progress()
			if !each(e) {
				return
			}
		}
	}
	return s
}

// spool stores the sorted runs of an external merge sort in a temporary file.
type spool struct {
	file *os.File
	size int64
	runs []Source
}

func (s *spool) add(run []*Event) (err error) {
	if s.file == nil {
		s.file, err = os.CreateTemp("", "tidegate-replay-")
		if err != nil {
			return err
		}
		// Unlink the file now, so that a killed replay leaves nothing behind. If that fails, close
		// removes it.
		_ = os.Remove(s.file.Name())
	}
	slices.SortStableFunc(run, func(a, b *Event) int { return a.At.Compare(b.At) })
	buffered := bufio.NewWriter(s.file)
	encoder := gob.NewEncoder(buffered)
	for i, e := range run {
		e.Done = float64(i) / float64(len(run))
		if err := encoder.Encode(e); err != nil {
			return err
		}
	}
	if err := buffered.Flush(); err != nil {
		return err
	}
	end, err := s.file.Seek(0, io.SeekCurrent)
	section := io.NewSectionReader(s.file, s.size, end-s.size)
	s.size = end
	read := func(_ context.Context, note Note, each func(*Event) bool) { readSortedRun(section, note, each) }
	s.runs = append(s.runs, Source{Name: "its sorted copy", Start: run[0].At, Size: float64(len(run)), Read: read})
	return err
}

func readSortedRun(from io.Reader, note Note, each func(*Event) bool) {
	decoder := gob.NewDecoder(from)
	for {
		var e Event
		err := decoder.Decode(&e)
		if err != nil && !errors.Is(err, io.EOF) {
			note("%v", err)
		}
		if err != nil || !each(&e) {
			return
		}
	}
}

func (s *spool) close() {
	if s.file != nil {
		_ = errors.Join(s.file.Close(), os.Remove(s.file.Name())) // the data is no longer needed
	}
}
