package nfdump

import (
	"cmp"
	"context"
	"errors"
	"io"
	"math"
	"net/netip"
	"time"

	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/decode"
)

// IsFile reports whether head, the first bytes of a file, starts with nfdump's magic number.
func IsFile(head []byte) bool { return len(head) >= 2 && u16(head) == magic }

// File streams all flows of one nfcapd or sfcapd file.
type File struct {
	Start time.Time // time of the earliest flow
	Flows int       // number of readable flows
	// Unsorted is true if the flows are not in chronological order, as in a file that nfdump has
	// merged.
	Unsorted bool

	path string
	// byFlowEnd is true if flows are timed by their end, because the times of receipt are missing
	// or are those of an import.
	byFlowEnd bool
	rates     samplingRates
	// divisors holds the greatest common divisor of each exporter's scaled packet counts. It serves
	// as the sampling rate if the real one is missing, as in a truncated file.
	divisors map[exporterKey]uint64
}

// exporterKey identifies an exporter even in a merged file, in which nfcapd's exporter IDs are not
// unique.
type exporterKey struct {
	sender netip.Addr
	number uint16
}

// Open reads a file once to determine its start time, number of flows and sampling rates. If the
// file is damaged, Open returns an error together with a File that covers the flows before the
// damage.
func Open(ctx context.Context, path string) (*File, error) {
	// In a file that was recorded live, the number of distinct seconds in which flows end is about
	// the file's duration plus the exporters' timeouts.
	const (
		// A file counts as imported if its flows end in more distinct seconds than importFactor
		// times its duration, plus the timeouts.
		importFactor = 4
		timeouts     = 120     // seconds
		maxEnds      = 100_000 // limits the size of the map ends
		jitter       = 1000    // milliseconds
	)
	f := &File{path: path, divisors: map[exporterKey]uint64{}}
	firstReceived := int64(math.MaxInt64)
	firstEnd := int64(math.MaxInt64)
	var lastReceived int64
	ends := map[int64]bool{}
	var err error
	f.rates, err = f.decode(ctx, func(r *record) {
		f.Flows++
		f.Unsorted = f.Unsorted || r.received < lastReceived-jitter
		firstReceived = min(firstReceived, r.received)
		lastReceived = max(lastReceived, r.received)
		firstEnd = min(firstEnd, r.last)
		if len(ends) < maxEnds {
			ends[r.last/1000] = true
		}
		if r.scaled {
			exporter := exporterKey{r.sender, r.exporter}
			f.divisors[exporter] = gcd(f.divisors[exporter], r.packets)
		}
	})
	imported := int64(len(ends)) > importFactor*(lastReceived-firstReceived)/1000+timeouts
	f.byFlowEnd = lastReceived == 0 || imported
	f.Start = time.UnixMilli(firstReceived)
	if f.byFlowEnd {
		f.Start = time.UnixMilli(firstEnd)
		f.Unsorted = true
	}
	return f, err
}

func gcd(a, b uint64) uint64 {
	if b == 0 {
		return a
	}
	return gcd(b, a%b)
}

// decode passes the file's records to the callback each. It decodes a converted copy if the file
// has version 1.6.
func (f *File) decode(ctx context.Context, each func(*record)) (samplingRates, error) {
	d := newDecoder()
	rates, err := d.decodeFile(ctx, f.path, each)
	if errors.Is(err, errOldLayout) {
		converted, remove, convertErr := New(Config{}).convertOldFile(ctx, f.path)
		if convertErr != nil {
			return nil, convertErr
		}
		defer remove()
		rates, err = d.decodeFile(ctx, converted, each)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = errors.New("it is truncated")
	}
	return rates, err
}

// Stream passes the flows that Open has counted to the callback each, together with their times,
// and stops if the callback returns false. It reuses the flow between calls.
func (f *File) Stream(ctx context.Context, each func(time.Time, *decode.Stored) bool) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var out decode.Stored
	left := f.Flows
	_, err := f.decode(ctx, func(r *record) {
		if left == 0 {
			return
		}
		left--
		at := r.received
		if f.byFlowEnd {
			at = r.last
		}
		out = decode.Stored{Flow: f.toFlow(r), First: r.first, Last: r.last}
		if !each(time.UnixMilli(at), &out) {
			left = 0
			cancel()
		}
	})
	if left == 0 {
		return nil // Open has already reported any damage after these flows.
	}
	return err
}

// toFlow converts a record to a decode.Flow, undoing nfcapd's multiplication by the sampling rate.
func (f *File) toFlow(r *record) decode.Flow {
	status := flow.StatusOf(r.status)
	out := decode.Flow{
		Exporter: cmp.Or(r.sender, netip.IPv4Unspecified()), Domain: uint32(r.exporter), Source: r.Src, Destination: r.Dst,
		Protocol: r.Protocol, TCPFlags: uint8(r.TCPFlags), SourcePort: r.SrcPort,
		DestinationPort: r.DstPort | uint16(r.ICMPType)<<8 | uint16(r.ICMPCode),
		Input:           r.input, Output: r.output, Egress: r.egress, Packets: r.packets, Bytes: r.bytes, Rate: f.rates[r.exporter],
		SourceAS: r.sourceAS,
		Dropped:  status == flow.Dropped, Forwarded: status == flow.Forwarded,
	}
	if r.scaled {
		divisor := f.divisors[exporterKey{r.sender, r.exporter}]
		if out.Rate == 0 || divisor%out.Rate != 0 {
			out.Rate = max(divisor, 1)
		}
		out.Packets /= out.Rate
		out.Bytes /= out.Rate
	}
	return out
}
