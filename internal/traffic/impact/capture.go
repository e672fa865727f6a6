package impact

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/flow"
	"github.com/tidegate/tidegate/internal/flow/capture"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
)

// captureSamples is the number of packets that are sampled from a capture file for the targets. The
// same number is sampled for the customer's other addresses. It is twice baselineSamples, because
// the baseline may have to be taken from these packets too.
const captureSamples = 2 * baselineSamples

// ErrNoPackets indicates that a capture contains no packet to the victim or to the customer's other
// addresses.
var ErrNoPackets = errors.New("the capture has no packets to the target")

// FromCapture reads the traffic to a victim and to the customer's other addresses from a capture
// file. The baseline comes from the file at baselinePath. If that is empty, it comes from the part
// of the capture before a steep rise or before the attack was reported. Packets with truncated
// headers have unknown fields.
func FromCapture(v *Victim, path, baselinePath string) (*Traffic, error) {
	whole, err := readCapture(v, path, time.Time{})
	if err != nil {
		return nil, err
	}
	all := whole.targets
	onset := all.Onset()
	began := onset
	reportedWithin := v.Reported.After(all.From) && v.Reported.Before(all.To)
	if reportedWithin && (began.IsZero() || v.Reported.Before(began)) {
		began = v.Reported
	}
	t := &Traffic{Current: all, Neighbours: whole.neighbours, Onset: began, Notes: whole.notes}
	if !began.IsZero() {
		if !onset.IsZero() {
			t.Onset = onset
		}
		t.Current = samplesBetween(all, t.Onset, all.To)
		t.Neighbours = samplesBetween(whole.neighbours, t.Onset, all.To)
	}
	var before *captureSample
	switch end := timeBeforeRampUp(all.From, began); {
	case baselinePath != "":
		before, err = readCapture(v, baselinePath, time.Time{})
		if err == nil {
			t.Notes = append(t.Notes, before.notes...)
		}
	case began.IsZero():
		return t, nil
	case !isRegularFile(path):
		before = &captureSample{targets: samplesBetween(all, all.From, end), neighbours: samplesBetween(whole.neighbours, all.From, end)}
	default:
		// Read the file again, because the flood has crowded the earlier packets out of the sample.
		before, err = readCapture(v, path, end)
	}
	if err != nil {
		return nil, err
	}
	t.Baseline = newBaseline(before.targets, nil)
	t.NeighboursBaseline = newBaseline(before.neighbours, nil)
	return t, nil
}

func isRegularFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

// captureSample holds a random sample of the packets in a capture file, and notes about problems
// with the file.
type captureSample struct {
	targets, neighbours *flow.Samples
	notes               []string
}

// readCapture samples the packets in a capture file. If the argument until is not zero, it reads
// only the packets before that time.
func readCapture(v *Victim, path string, until time.Time) (*captureSample, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	var span capture.Span
	targets := flow.NewReservoir(captureSamples)
	neighbours := flow.NewReservoir(captureSamples)
	truncated := 0
	notes, err := capture.Scan(f, func(at time.Time, p *flowspec.Packet, seen capture.Seen) error {
		if !until.IsZero() && !at.Before(until) {
			return nil
		}
		span.Add(at)
		switch {
		case anyPrefixContains(v.Targets, p.Dst):
			targets.Add(recordFromPacket(at, p, seen))
			if seen == capture.CutOff {
				truncated++
			}
		case anyPrefixContains(v.Space, p.Dst):
			neighbours.Add(recordFromPacket(at, p, seen))
		}
		return nil
	})
	if truncated > 0 {
		notes = append(notes, fmt.Sprintf("%d packets are truncated too much to be evaluated: capture at least 128 bytes of each",
			truncated))
	}
	from, to := span.Period()
	if !until.IsZero() {
		to = until
	}
	c := &captureSample{
		targets:    &flow.Samples{Records: targets.Records(), From: from, To: to},
		neighbours: &flow.Samples{Records: neighbours.Records(), From: from, To: to},
		notes:      notes,
	}
	if err == nil && until.IsZero() {
		err = c.validate()
	}
	if err != nil {
		return nil, fmt.Errorf("cannot use capture %q: %w", path, err)
	}
	return c, nil
}

// validate returns an error if no rate can be computed, because the capture has no relevant packets
// or no duration.
func (c *captureSample) validate() error {
	if len(c.targets.Records)+len(c.neighbours.Records) == 0 {
		err := ErrNoPackets
		for _, note := range c.notes {
			err = fmt.Errorf("%w; %s", err, note)
		}
		return err
	}
	if !c.targets.From.Before(c.targets.To) {
		return capture.ErrNoDuration
	}
	return nil
}

func recordFromPacket(at time.Time, p *flowspec.Packet, seen capture.Seen) flow.Record {
	r := flow.Record{
		Time: at, Source: p.Src, Destination: p.Dst, Protocol: p.Protocol, TCPFlags: uint8(p.TCPFlags),
		Fragment: p.Fragment, FragmentKnown: true, Packets: 1, Bytes: uint64(p.Length), Rate: 1, Weight: 1,
	}
	r.SourcePort, r.DestinationPort = capture.FlowPorts(p)
	if seen == capture.CutOff {
		r.Unknown = missingfields.Ports | missingfields.TCPFlags
		if p.Dst.Is6() { // The truncated part may have included an extension header.
			r.Unknown |= missingfields.Protocol
		}
	}
	r.Unknown |= capture.MissingFields(p)
	return r
}
