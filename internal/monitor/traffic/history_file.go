package traffic

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/tidegate/tidegate/internal/atomicfile"
)

const (
	saveEvery = 30 * time.Second
	// maxFile bounds what is read of a history file, in bytes.
	maxFile = 32 << 20
	// maxStep bounds the step numbers in a file, so that no sum or duration of them overflows.
	maxStep = 1 << 29
)

// line is a line of the history file, after the CRC-32 of its JSON and a space. A damaged line costs no other.
type line struct {
	History *history `json:",omitempty"`
	Day     []mean   `json:",omitempty"`
}

func checksum(b []byte) []byte { return fmt.Appendf(nil, "%08x ", crc32.ChecksumIEEE(b)) }

// Save writes the histories and the last 24 hours.
func (b *Book) Save(w io.Writer) error {
	b.curves.mu.Lock()
	lines := []line{{Day: slices.DeleteFunc(slices.Clone(b.curves.day[:]), func(m mean) bool { return m.Step == 0 })}}
	b.curves.mu.Unlock()
	b.histories.mu.Lock()
	for _, h := range b.histories.of {
		one := *h
		one.Points = slices.Clone(h.Points)
		lines = append(lines, line{History: &one})
	}
	b.histories.mu.Unlock()
	out := bufio.NewWriter(w)
	for _, l := range lines {
		if text, err := json.Marshal(l); err == nil { // it fails for rates that add up to infinity
			fmt.Fprintf(out, "%s%s\n", checksum(text), text)
		}
	}
	return out.Flush()
}

// Load reads what Save wrote, before the Book is used. It returns the number of damaged lines, which it skips.
func (b *Book) Load(data []byte) (damaged int) {
	b.curves.mu.Lock()
	defer b.curves.mu.Unlock()
	b.histories.mu.Lock()
	defer b.histories.mu.Unlock()
	for raw := range bytes.Lines(data) {
		var l line
		sum, text, _ := bytes.Cut(bytes.TrimSpace(raw), []byte(" "))
		if string(sum)+" " != string(checksum(text)) || json.Unmarshal(text, &l) != nil || l.History != nil && !l.History.valid() {
			damaged++
			continue
		}
		if h := l.History; h != nil && len(b.histories.of) < maxHistories {
			if b.histories.of[h.Mitigation] = h; len(h.Points) > 0 {
				h.restored = h.Last
			}
		}
		for _, m := range l.Day {
			if m.Step > 0 {
				b.curves.day[m.Step%longPoints] = m
			}
		}
	}
	return damaged
}

func (h *history) valid() bool {
	return 0 <= h.First && h.First <= h.Last && h.Last < maxStep && 1 <= h.Width && h.Width < maxStep && slices.Min(h.Weights[:]) >= 0 &&
		len(h.Points)%pointSize == 0 && h.len() <= historyPoints && (h.len() == 0 || h.len() == (h.Last-h.First)/h.Width+1)
}

// File keeps a Book's history on disk. Nothing else depends on it, so its failures are only logged.
type File struct {
	book *Book
	path string
	log  *slog.Logger
}

// OpenFile loads what there is at path.
func OpenFile(b *Book, path string, log *slog.Logger) *File {
	var data []byte
	in, err := os.Open(path)
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(in, maxFile))
		err = errors.Join(err, in.Close())
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("cannot read the traffic history: reports lack earlier curves", "error", err)
	}
	if damaged := b.Load(data); damaged > 0 {
		log.Warn("the traffic history is damaged: reports lack some curves", "file", path, "lines", damaged)
	}
	return &File{b, path, log}
}

// Run saves the history regularly, and when ctx ends.
func (f *File) Run(ctx context.Context) error {
	tick := time.NewTicker(saveEvery)
	defer tick.Stop()
	for failed := false; ; {
		select {
		case <-ctx.Done():
		case <-tick.C:
		}
		last := ctx.Err() != nil
		err := f.save()
		if err != nil && !failed {
			f.log.Warn("cannot save the traffic history", "error", err)
		}
		if failed = err != nil; last {
			return nil
		}
	}
}

func (f *File) save() error { return atomicfile.Stream(f.path, atomicfile.NoSync, f.book.Save) }
