package replay

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/flow/capture"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/nfdump"
)

// FileSources returns a Source for each capture or nfdump file among the paths, and searches directories
// recursively. It omits files that are known to lie outside the given period, whose start and end
// may each be zero. It records a note for each unusable file, and returns an error if a path does
// not exist.
func FileSources(ctx context.Context, paths []string, since, until time.Time, note Note) ([]Source, error) {
	s := fileScanner{since: since, until: until, note: note, seen: map[string]bool{}}
	for _, path := range paths {
		if err := errors.Join(s.addPath(ctx, path), ctx.Err()); err != nil {
			return nil, err
		}
	}
	return s.sources, nil
}

// fileScanner walks the input paths of a replay and collects a Source for each usable file.
type fileScanner struct {
	since, until time.Time
	note         Note
	// seen holds the resolved paths that were visited, so that symbolic links cause neither
	// duplicates nor loops.
	seen    map[string]bool
	sources []Source
}

// addPath adds the file at path, or all files under it if it is a directory. It follows symbolic
// links.
func (s *fileScanner) addPath(ctx context.Context, path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	resolved, err := filepath.Abs(path)
	if err == nil {
		resolved, err = filepath.EvalSymlinks(resolved)
	}
	if err != nil || s.seen[resolved] {
		return err
	}
	s.seen[resolved] = true
	if !info.IsDir() {
		s.addFile(ctx, path, info)
		return nil
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		s.note("%v", err)
	}
	for _, entry := range entries {
		hidden := strings.HasPrefix(entry.Name(), ".") && !entry.IsDir() // such as nfcapd's .nfstat
		if hidden || ctx.Err() != nil {
			continue
		}
		if err := s.addPath(ctx, filepath.Join(path, entry.Name())); err != nil {
			s.note("%v", err)
		}
	}
	return nil
}

func (s *fileScanner) addFile(ctx context.Context, path string, info os.FileInfo) {
	source, err := s.openFile(ctx, path, info)
	switch {
	case errors.Is(err, errOutsidePeriod):
	case source.Read == nil:
		s.note("%s was skipped: %v", path, err)
	case err != nil:
		s.note("%s: %v; the flows before the damage are used", path, err)
		fallthrough
	default:
		s.sources = append(s.sources, source)
	}
}

var (
	errEmpty         = errors.New("it has no flows")
	errOutsidePeriod = errors.New("it is outside the period")
)

// openFile detects the format of a file and returns a Source for it. For a damaged file that is
// partly usable, it returns both a Source and an error.
func (s *fileScanner) openFile(ctx context.Context, path string, info os.FileInfo) (Source, error) {
	if !info.Mode().IsRegular() {
		return Source{}, errors.New("it is not a regular file; save the stream to a file first")
	}
	file, err := os.Open(path)
	if err != nil {
		return Source{}, err
	}
	defer file.Close() //nolint:errcheck // only read
	source := Source{Name: path, Size: float64(info.Size())}
	input := bufio.NewReader(file)
	head, _ := input.Peek(2) // the capture reader reports a short file
	if nfdump.IsFile(head) {
		return s.nfdumpSource(ctx, source)
	}
	packets, err := newCaptureReader(input)
	if errors.Is(err, capture.ErrFormat) {
		return Source{}, errors.New("it is not a pcap, pcapng or nfdump file")
	}
	if err != nil {
		return Source{}, err
	}
	// Use the earlier of the first two timestamps, so that one corrupt timestamp cannot delay the
	// whole file.
	for range 2 {
		record, err := packets.Next()
		if err != nil {
			break
		}
		if source.Start.IsZero() || record.Time.Before(source.Start) {
			source.Start = record.Time
		}
	}
	// Skip a file that was last modified before the period: if both times come from one clock, no
	// packet is newer than its file. The margin keeps earlier files that may hold the templates for
	// the flows.
	if written := info.ModTime(); written.After(source.Start) && written.Add(decode.RefreshTime).Before(s.since) {
		return Source{}, errOutsidePeriod
	}
	source.Read = func(_ context.Context, note Note, each func(*Event) bool) {
		if err := readCapture(path, source.Size, note, each); err != nil {
			note("%v", err)
		}
	}
	return source, nil
}

func (s *fileScanner) nfdumpSource(ctx context.Context, source Source) (Source, error) {
	from, to, known := nfdump.Period(source.Name)
	tooLate := !s.until.IsZero() && from.After(s.until)
	if known && (to.Before(s.since) || tooLate) {
		return Source{}, errOutsidePeriod
	}
	file, err := nfdump.Open(ctx, source.Name)
	if file.Flows == 0 && err == nil {
		err = errEmpty
	}
	if file.Flows == 0 {
		return Source{}, err
	}
	source.Start = file.Start
	source.Read = func(ctx context.Context, note Note, each func(*Event) bool) {
		var event Event
		err := file.Stream(ctx, func(at time.Time, f *decode.Stored) bool {
			event = Event{At: at, Flow: *f, Done: event.Done + 1/float64(file.Flows)}
			return each(&event)
		})
		if err != nil && ctx.Err() == nil {
			note("%v", err)
		}
	}
	if file.Unsorted {
		return source.sorted(runLength), err
	}
	return source, err
}

// newCaptureReader returns a reader for a packet capture, which may be compressed with gzip.
func newCaptureReader(input *bufio.Reader) (*capture.Reader, error) {
	head, _ := input.Peek(2) // the capture reader reports a short file
	if string(head) != "\x1f\x8b" {
		return capture.NewReader(input)
	}
	plain, err := gzip.NewReader(input)
	if err != nil {
		return nil, err
	}
	return capture.NewReader(plain)
}

// countingReader counts the bytes that were read.
type countingReader struct {
	io.Reader
	count int
}

func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.count += n
	return n, err
}

// isFlowExport reports whether a UDP payload starts with the version number of sFlow v5, NetFlow v5
// or v9, or IPFIX.
func isFlowExport(payload []byte) bool {
	if len(payload) < 4 {
		return false
	}
	version := binary.BigEndian.Uint16(payload)
	return version == 5 || version == 9 || version == 10 || binary.BigEndian.Uint32(payload) == 5
}

// readCapture passes every flow export datagram in a capture file to the callback each, after
// reassembling IP fragments. It records notes that summarise the packets that it could not use.
func readCapture(path string, size float64, note Note, each func(*Event) bool) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read
	counter := &countingReader{Reader: file}
	packets, err := newCaptureReader(bufio.NewReader(counter))
	if err != nil {
		return err
	}
	var count, other, fragmented, snapped int
	var event Event
	wanted := true
	datagrams := capture.Reassembler{Each: func(d capture.Datagram) {
		switch {
		case !isFlowExport(d.Payload):
			other++
			return
		case d.LacksFragments:
			fragmented++
		case d.Snapped:
			snapped++
		}
		event = Event{At: d.Time, From: d.From, Port: d.Port, Datagram: d.Payload, Done: float64(counter.count) / size}
		wanted = wanted && each(&event)
	}}
	record, err := packets.Next()
	for ; err == nil && wanted; record, err = packets.Next() {
		count++
		if record.Time.IsZero() || !datagrams.Add(&record) {
			other++
		}
	}
	datagrams.Flush()
	switch {
	case !wanted:
	case errors.Is(err, io.ErrUnexpectedEOF):
		note("it is truncated after %d packets; only those packets are used", count)
	case !errors.Is(err, io.EOF):
		note("it is damaged after %d packets; only those packets are used: %v", count, err)
	case count == 0:
		note("it has no packets")
	}
	if other > 0 {
		note("%d of %d packets are not sFlow, NetFlow or IPFIX, and were skipped", other, count)
	}
	if fragmented > 0 {
		note("%d datagrams lack IP fragments, so rates are too low; capture by host, since a port filter omits later fragments", fragmented)
	}
	if snapped > 0 {
		note("%d datagrams were captured only in part; capture with tcpdump -s 0", snapped)
	}
	return nil
}
