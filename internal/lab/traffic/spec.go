package traffic

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/policy/attack"
)

// These are the limits and defaults for the values in a Spec.
const (
	maxEntries          = 256 // entries per list
	maxClassLength      = 64  // octets
	maxPacket           = 65_535
	mtu                 = 1500
	minTripInterval     = 10 * time.Millisecond
	defaultTripInterval = 100 * time.Millisecond
	maxHops             = 64 // hops
)

// Load parses and validates a Spec in YAML or JSON. Unknown keys are errors. An error names the
// file, the entry and the key.
func Load(name string, text []byte) (Spec, error) {
	var s Spec
	if err := strict.Load(name, text, &s); err != nil {
		return s, err
	}
	if err := s.Check(); err != nil {
		return s, fmt.Errorf("cannot use %s: %w", name, err)
	}
	return s, nil
}

// Check returns an error if the Spec is invalid or exceeds the limits on rate and duration.
func (s *Spec) Check() error {
	if most := max(len(s.Classes), len(s.Flows), len(s.Trips), len(s.Answers), len(s.Watches)); most > maxEntries {
		return fmt.Errorf("a list of %d entries is too long: at most %d", most, maxEntries)
	}
	if s.Duration < 0 || s.Duration > MaxDuration {
		return fmt.Errorf("duration %s: write one from 0s to %s", s.Duration, MaxDuration)
	}
	for i := range s.Flows {
		if err := s.Flows[i].check(); err != nil {
			return fmt.Errorf("flow %d: %w", i+1, err)
		}
	}
	for i := range s.Trips {
		if err := s.Trips[i].check(); err != nil {
			return fmt.Errorf("trip %d: %w", i+1, err)
		}
	}
	for i, a := range s.Answers {
		if !slices.Contains([]Kind{TCP, HTTPS, BGP, DNS}, a.Kind) {
			return fmt.Errorf("answer %d: kind %q: write https, tcp, bgp or dns; the other kinds need no server", i+1, a.Kind)
		}
		if !a.At.IsValid() || a.At.Port() == 0 {
			return fmt.Errorf("answer %d: at: write an address with a port, such as 203.0.113.10:80", i+1)
		}
	}
	for i, w := range s.Watches {
		if err := checkClass(w.Class); err != nil {
			return fmt.Errorf("watch %d: %w", i+1, err)
		}
		if _, err := flowspec.ParseMatch(w.Match); err != nil {
			return fmt.Errorf("watch %d: match: %w", i+1, err)
		}
	}
	return errors.Join(s.checkMarks(), s.checkRate())
}

// checkMarks returns an error if a class name is invalid, or if two classes hash to the same mark.
func (s *Spec) checkMarks() error {
	classes := slices.Clone(s.Classes)
	for _, f := range s.Flows {
		classes = append(classes, f.Class)
	}
	marks := map[uint32]string{}
	for _, class := range classes {
		if err := checkClass(class); err != nil {
			return err
		}
		m := classMark(class)
		if other, ok := marks[m]; ok && other != class {
			return fmt.Errorf("classes %q and %q hash to the same packet mark: rename one of them", other, class)
		}
		marks[m] = class
	}
	return nil
}

// checkRate returns an error if the flows that are active at the same time exceed
// MaxPacketsPerSecond. It checks the total rate at the start time of each flow, because the total
// can only rise when a flow starts.
func (s *Spec) checkRate() error {
	for _, at := range s.Flows {
		sum := 0
		for _, f := range s.Flows {
			if f.Start <= at.Start && at.Start < f.Start+f.Duration {
				sum += f.PPS
			}
		}
		if sum > MaxPacketsPerSecond {
			return fmt.Errorf("at %s the flows send %d packets per second in total, but the limit is %d: lower pps or start a flow later",
				at.Start, sum, MaxPacketsPerSecond)
		}
	}
	return nil
}

func checkClass(class string) error {
	if class == "" || len(class) > maxClassLength || class == Other {
		return fmt.Errorf("class %q: write a word such as attack or legitimate, of at most %d octets, and not %q", class, maxClassLength, Other)
	}
	return nil
}

func checkStartAndDuration(start, duration time.Duration) error {
	if start < 0 || duration <= 0 {
		return fmt.Errorf("start %s, duration %s: write a duration above 0s, and a start that is not negative", start, duration)
	}
	if start > MaxDuration-duration {
		return fmt.Errorf("start %s, duration %s: the end must be within %s", start, duration, MaxDuration)
	}
	return nil
}

func (f *Flow) check() error {
	if err := errors.Join(checkClass(f.Class), checkStartAndDuration(f.Start, f.Duration)); err != nil {
		return err
	}
	if !slices.Contains(Vectors(), f.Vector) {
		return fmt.Errorf("vector %q is not known: %s", f.Vector, attack.VectorFix("write", f.Vector))
	}
	if f.PPS < 1 || f.PPS > MaxPacketsPerSecond {
		return fmt.Errorf("pps %d: write a number from 1 to %d", f.PPS, MaxPacketsPerSecond)
	}
	if f.Pulse != nil && (f.Pulse.On <= 0 || f.Pulse.Off <= 0) {
		return fmt.Errorf("pulse: on %s, off %s: write two durations above 0s", f.Pulse.On, f.Pulse.Off)
	}
	if f.Size < 0 || f.Size > maxPacket {
		return fmt.Errorf("size %d: write the length of an IP packet in octets, at most %d", f.Size, maxPacket)
	}
	if err := f.checkAddresses(); err != nil {
		return err
	}
	return f.checkSize()
}

func (f *Flow) checkAddresses() error {
	if len(f.Destinations) == 0 {
		return errors.New("destinations are missing: write addresses or prefixes")
	}
	for _, p := range slices.Concat(f.Destinations, f.Sources) {
		if !p.IsValid() {
			return errors.New("a destination or source is empty: write an address or a prefix")
		}
	}
	for _, p := range f.Destinations {
		if len(f.Sources) > 0 && !slices.ContainsFunc(f.Sources, func(s Prefix) bool { return s.Addr().Is4() == p.Addr().Is4() }) {
			return fmt.Errorf("sources: none has the address family of destination %s", p)
		}
	}
	for _, p := range slices.Concat(f.SourcePorts, f.DestinationPorts) {
		if p.Lo > p.Hi || p.Hi > maxPacket {
			return fmt.Errorf("ports %d-%d: write a range such as 1024-65535", p.Lo, p.Hi)
		}
	}
	return nil
}

func (t *Trip) check() error {
	if err := errors.Join(checkClass(t.Class), checkStartAndDuration(t.Start, t.Duration)); err != nil {
		return err
	}
	if !slices.Contains([]Kind{TCP, BGP, DNS, Ping, PMTUD, Traceroute, HTTPS, Bulk}, t.Kind) {
		return fmt.Errorf("kind %q: write one of tcp, bgp, dns, ping, pmtud, traceroute, https, bulk", t.Kind)
	}
	if !t.To.IsValid() || t.To.IsUnspecified() {
		return errors.New("to is missing: write the address to probe")
	}
	if t.From.IsValid() && t.From.Is4() != t.To.Is4() {
		return fmt.Errorf("from %s and to %s are in different address families", t.From, t.To)
	}
	return cmp.Or(t.checkNumericFields(), t.checkTransfer())
}

func (t *Trip) checkTransfer() error {
	hasSize := t.Upload != 0 || t.Download != 0
	hasKeys := hasSize || t.Congestion != "" || len(t.Sources) > 0
	seconds := min(cmp.Or(t.Every, defaultTripInterval).Seconds(), 1)
	switch {
	case hasKeys && !t.UsesTLS():
		return errors.New("upload, download, congestion and sources apply only to https and bulk")
	case min(t.Upload, t.Download) < 0 || float64(max(t.Upload, t.Download)) > MaxTransfer*seconds:
		return fmt.Errorf("upload %d, download %d: write at most %d bytes per request and per second", t.Upload, t.Download, MaxTransfer)
	case !slices.Contains([]string{"", "cubic", "bbr", "reno"}, t.Congestion):
		return fmt.Errorf("congestion %q: write cubic, bbr or reno", t.Congestion)
	case slices.ContainsFunc(t.Sources, func(p Prefix) bool { return !p.Addr().Is4() || !t.To.Is4() }):
		return errors.New("sources: write IPv4 prefixes, and an IPv4 address in to")
	}
	return nil
}

func (t *Trip) checkNumericFields() error {
	badInterval := t.Every != 0 && t.Every < minTripInterval
	badTimeout := t.Patience < 0 || t.Patience > time.Minute
	if badInterval || badTimeout {
		return fmt.Errorf("every %s, patience %s: every must be at least %s, and patience at most 1m", t.Every, t.Patience, minTripInterval)
	}
	sizeOutOfRange := t.Size < 576 || t.Size > mtu
	if t.Size != 0 && (t.Kind != PMTUD || sizeOutOfRange) {
		return fmt.Errorf("size %d: only pmtud accepts a size, from 576 to %d octets", t.Size, mtu)
	}
	if (t.Kind == Traceroute) != (t.Hops != 0) || t.Hops < 0 || t.Hops > maxHops {
		return fmt.Errorf("hops %d: traceroute requires 1 to %d hops, and other kinds accept none", t.Hops, maxHops)
	}
	return nil
}

// UnmarshalText parses a prefix such as 203.0.113.0/24, or a single address such as 203.0.113.10.
func (p *Prefix) UnmarshalText(text []byte) (err error) {
	p.Prefix, err = spelling.Prefix(string(text))
	p.Prefix = p.Masked()
	return err
}

// UnmarshalText parses a port such as 53, or a range such as 1024-65535.
func (p *Ports) UnmarshalText(text []byte) error {
	low, high, err := spelling.Ports(string(text))
	p.Range = flowspec.Range{Lo: uint64(low), Hi: uint64(high)}
	return err
}

// MarshalText formats the port or range in the form that UnmarshalText parses.
func (p Ports) MarshalText() ([]byte, error) {
	if p.Lo == p.Hi {
		return strconv.AppendUint(nil, p.Lo, 10), nil
	}
	return fmt.Appendf(nil, "%d-%d", p.Lo, p.Hi), nil
}
