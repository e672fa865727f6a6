package replay

import (
	"bufio"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tidegate/tidegate/internal/flow/capture"
	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/nfdump"
)

// Files returns a source for each capture and nfdump file, also of those in and below directories.
// Files that cannot be used are noted. A path that does not exist is an error.
func Files(ctx context.Context, paths []string, note Note) (sources []Source, err error) {
	seen := map[string]bool{}
	for _, path := range paths {
		root, err := filepath.EvalSymlinks(path)
		if err != nil {
			return nil, err
		}
		err = filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
			if err != nil {
				note("%v", err)
				return nil
			}
			hidden := name != root && strings.HasPrefix(entry.Name(), ".") // such as nfcapd's .nfstat
			absolute, err := filepath.Abs(name)
			if err != nil || entry.IsDir() || hidden || seen[absolute] {
				return err
			}
			seen[absolute] = true
			source, err := openFile(ctx, name)
			switch {
			case source.Read == nil:
				note("%s was left out: %v", name, err)
			case err != nil:
				note("%s: %v; the flows before the damage are used", name, err)
				fallthrough
			default:
				sources = append(sources, source)
			}
			return ctx.Err()
		})
		if err != nil {
			return nil, err
		}
	}
	return sources, nil
}

var errEmpty = errors.New("it has no flows")

// openFile returns a source, an error, or both for a file that is usable in part.
func openFile(ctx context.Context, path string) (Source, error) {
	info, err := os.Stat(path)
	if err != nil {
		return Source{}, err
	}
	if !info.Mode().IsRegular() {
		return Source{}, errors.New("it is not a regular file; write the stream to one first")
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
		return nfdumpSource(ctx, source)
	}
	packets, err := newCaptureReader(input)
	if errors.Is(err, capture.ErrFormat) {
		return Source{}, errors.New("it is not a pcap, pcapng or nfdump file")
	}
	if err != nil {
		return Source{}, err
	}
	// The earlier of two packets, since a damaged time must not keep the file waiting.
	for range 2 {
		record, err := packets.Next()
		if err != nil {
			break
		}
		if source.Start.IsZero() || record.Time.Before(source.Start) {
			source.Start = record.Time
		}
	}
	source.Read = func(_ context.Context, note Note, each func(*Event) bool) {
		if err := readCapture(path, source.Size, note, each); err != nil {
			note("%v", err)
		}
	}
	return source, nil
}

func nfdumpSource(ctx context.Context, source Source) (Source, error) {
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
		err := file.Stream(ctx, func(at time.Time, f *decode.Flow) bool {
			event = Event{At: at, Flow: *f, Done: event.Done + 1/float64(file.Flows)}
			return each(&event)
		})
		if err != nil && ctx.Err() == nil {
			note("%v", err)
		}
	}
	return source, err
}

// newCaptureReader reads a capture that may be compressed with gzip.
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

// isExport reports whether a payload begins like sFlow v5, NetFlow v5 or v9, or IPFIX.
func isExport(payload []byte) bool {
	if len(payload) < 4 {
		return false
	}
	version := binary.BigEndian.Uint16(payload)
	return version == 5 || version == 9 || version == 10 || binary.BigEndian.Uint32(payload) == 5
}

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
	record, err := packets.Next()
	for ; err == nil; record, err = packets.Next() {
		count++
		datagram, problem := record.UDP()
		switch {
		case !isExport(datagram.Payload) || record.Time.IsZero():
			other++
			continue
		case errors.Is(problem, capture.ErrFragmented):
			fragmented++
		case errors.Is(problem, capture.ErrSnapped):
			snapped++
		}
		event = Event{At: record.Time, From: datagram.From, Datagram: datagram.Payload, Done: float64(counter.count) / size}
		if !each(&event) {
			return nil
		}
	}
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		note("it is truncated after %d packets, which are used", count)
	case !errors.Is(err, io.EOF):
		note("it is damaged after %d packets, which are used: %v", count, err)
	case count == 0:
		note("it has no packets")
	}
	if other > 0 {
		note("%d of %d packets are not sFlow, NetFlow or IPFIX, and were left out", other, count)
	}
	if fragmented > 0 {
		note("%d datagrams are fragmented, and only their first fragment was read", fragmented)
	}
	if snapped > 0 {
		note("%d datagrams were captured only in part; capture with tcpdump -s 0", snapped)
	}
	return nil
}
