package impact_test

import (
	"encoding/binary"
	"errors"
	"math"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/capture"
	"github.com/tidegate/tidegate/internal/traffic/impact"
)

// pcapBuilder builds a pcap file of raw IP packets.
type pcapBuilder struct{ b []byte }

func newPcapBuilder() *pcapBuilder {
	le := binary.LittleEndian
	w := &pcapBuilder{le.AppendUint32(nil, 0xa1b2c3d4)}
	for _, v := range []uint32{4<<16 | 2, 0, 0, 65535, 101} {
		w.b = le.AppendUint32(w.b, v)
	}
	return w
}

// addPacket appends an IPv4 packet of the given length with TCP or UDP ports. Only its first
// captured bytes are stored.
func (w *pcapBuilder) addPacket(at time.Time, to string, protocol uint8, from, port uint16, length, captured uint32) {
	p := make([]byte, 40)
	p[0] = 0x45
	p[8] = 64
	p[9] = protocol
	binary.BigEndian.PutUint16(p[2:], uint16(length))
	copy(p[12:], []byte{192, 0, 2, 1})
	copy(p[16:], netip.MustParseAddr(to).AsSlice())
	binary.BigEndian.PutUint16(p[20:], from)
	binary.BigEndian.PutUint16(p[22:], port)
	for _, v := range []uint32{uint32(at.Unix()), uint32(at.Nanosecond() / 1000), captured, length} {
		w.b = binary.LittleEndian.AppendUint32(w.b, v)
	}
	w.b = append(w.b, p[:captured]...)
}

func writeCaptureFile(t *testing.T, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "test.pcap")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// TestPreviewCaptureEstimatesDroppedTraffic previews a discard of DNS answers on various capture
// files, and checks the arriving rate, the dropped rate and the share of legitimate traffic that is
// lost. An empty capture must give an unknown result, and a file of another format an error.
func TestPreviewCaptureEstimatesDroppedTraffic(t *testing.T) {
	// Each second, the customer receives 1,000 bytes of DNS answers, 3,000 bytes to its web server
	// and 6,000 bytes to another host. From second 0, the flood adds 100,000 bytes of DNS answers.
	traffic := func(from, to int, captured uint32) []byte {
		w := newPcapBuilder()
		for second := from; second < to; second++ {
			w.addPacket(at(second), "203.0.113.9", 17, 53, 4000, 1000, captured)
			w.addPacket(at(second), "203.0.113.9", 6, 50000, 443, 3000, 40)
			w.addPacket(at(second), "203.0.113.77", 6, 443, 50000, 6000, 40)
			w.addPacket(at(second), "198.51.100.1", 17, 53, 4000, 60000, 40)
			for i := 0; i < 100 && second >= 0; i++ {
				w.addPacket(at(second), "203.0.113.9", 17, 53, 4000, 1000, 40)
			}
		}
		return w.b
	}
	const none = -1
	quiet := traffic(-100, 0, 40)
	// In a row, reported is the time of the attack's report, or zero if there is none. The fields
	// least and most bound the dropped rate, and the last two bound the lost share of the
	// legitimate traffic. That share is 10 %: 1,000 bytes of DNS answers in 10,000.
	for _, row := range []struct {
		name                       string
		reported                   time.Time
		file                       []byte
		arriving, least, most      float64 // bits per second
		wantedLeast, wantedAtWorst float64 // percent
	}{
		{"before and during", at(3), traffic(-100, 50, 40), 832e3, 808e3, 808e3, 10, 10},
		{"the same, not reported", time.Time{}, traffic(-100, 50, 40), 832e3, 808e3, 808e3, 10, 10},
		{"no attack", time.Time{}, quiet, 32e3, 8e3, 8e3, 10, 10},
		{"from before the report", at(600), quiet, 32e3, 8e3, 8e3, 10, 10},
		{"nothing from before", at(-3600), quiet, 32e3, 8e3, 8e3, none, none},
		{"cut off", time.Time{}, quiet[:24+200*56+30], 32e3, 8e3, 8e3, 10, 10},
		{"captured too short", time.Time{}, traffic(-100, 0, 20), 32e3, 0, 8e3, 0, 10},
	} {
		t.Run(row.name, func(t *testing.T) {
			got, err := impact.PreviewCapture(query(t, row.reported, "proto udp sport 53 => discard"), writeCaptureFile(t, row.file))
			if err != nil {
				t.Fatal(err)
			}
			near := func(got, want float64) bool { return math.Abs(got-want) <= want/100 }
			if !near(got.GetArriving(), row.arriving) || !near(got.GetTaken().GetLow(), row.least) || !near(got.GetTaken().GetHigh(), row.most) {
				t.Errorf("PreviewCapture() = %v, want %g bit/s arriving and %g to %g taken, within 1%%", got, row.arriving, row.least, row.most)
			}
			if row.wantedLeast == none {
				if got.GetWantedUnknown() == "" {
					t.Errorf("PreviewCapture() = %v, want WantedUnknown to be set", got)
				}
				return
			}
			checkInterval(t, "the legitimate share", got.GetWantedPercent(), row.wantedLeast, 15)
			checkInterval(t, "the legitimate share", got.GetWantedPercent(), row.wantedAtWorst, 15)
		})
	}
	q := query(t, time.Time{}, "=> discard")
	if got, err := impact.PreviewCapture(q, writeCaptureFile(t, newPcapBuilder().b)); err != nil || got.GetUnknown() == "" {
		t.Errorf("PreviewCapture(empty capture) = %v, %v; want Unknown to be set", got, err)
	}
	if _, err := impact.PreviewCapture(q, writeCaptureFile(t, []byte("no capture"))); !errors.Is(err, capture.ErrFormat) {
		t.Errorf("PreviewCapture(text file) error = %v, want capture.ErrFormat", err)
	}
}

// TestPreviewCaptureMeasuresFloodRate checks that the arriving rate is that of the flood, however
// short the capture is and however long the quiet period before the flood.
func TestPreviewCaptureMeasuresFloodRate(t *testing.T) {
	began := at(0).Add(time.Second / 2)
	for name, row := range map[string]struct {
		quiet, flood time.Duration
		reported     time.Time
	}{
		"ten milliseconds":       {0, 10 * time.Millisecond, time.Time{}},
		"across a second":        {0, time.Second, began},
		"from before the attack": {90 * time.Second, 30 * time.Second, began.Add(4 * time.Second)},
		"the same, not reported": {90 * time.Second, 30 * time.Second, time.Time{}},
	} {
		w := newPcapBuilder()
		for d := row.quiet; d > 0; d -= time.Second {
			w.addPacket(began.Add(-d), "203.0.113.9", 6, 40000, 443, 500, 40)
		}
		// The flood always has 1,000 packets of 1,250 bytes, or 1e7 bits.
		for i := range time.Duration(1000) {
			w.addPacket(began.Add(i*row.flood/1000), "203.0.113.9", 17, 53, 4000, 1250, 40)
		}
		got, err := impact.PreviewCapture(query(t, row.reported, "=> discard"), writeCaptureFile(t, w.b))
		if err != nil || math.Abs(got.GetArriving()*row.flood.Seconds()/1e7-1) > 0.01 {
			t.Errorf("%s: PreviewCapture() = %v, %v; want %g bit/s arriving, within 1%%", name, got, err, 1e7/row.flood.Seconds())
		}
		if most := got.GetMost(); row.quiet > 0 && (len(most) != 1 || most[0].GetService() != "tcp/443") {
			t.Errorf("%s: most affected services = %v, want only tcp/443", name, most)
		}
	}
}
