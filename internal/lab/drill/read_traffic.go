package drill

import (
	"cmp"
	_ "embed"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/flowspec/spelling"
	"github.com/tidegate/tidegate/internal/config/strict"
	"github.com/tidegate/tidegate/internal/lab/traffic"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// DetectorNode is the name of the lab node that runs the detector. Faults refer to the detector by
// this name.
const DetectorNode = "detector"

//go:embed standard.yaml
var standardText []byte

// standardTraffic returns the legitimate traffic that runs in every scenario, as defined in
// standard.yaml.
func standard() ([]Flowing, error) {
	r := strict.NewReader("standard.yaml")
	top, ok := r.Top(standardText)
	if !ok {
		return nil, r.Err()
	}
	var out []Flowing
	read := &reader{out: &Scenario{}, names: map[string]bool{}}
	for _, w := range top.List("wanted") {
		if f, ok := read.flowing(w, longest); ok {
			out = append(out, f)
		}
		w.Done()
	}
	top.Done()
	return out, r.Err()
}

// readAttack parses an attack step, which sends real packets.
func (r *reader) attack(s *strict.Section, step *Step) {
	a := &AttackStep{From: s.Text("from")}
	step.Attack = a
	if a.From == "" {
		a.From = "attacker"
	}
	r.node(s, "from", a.From)
	name := r.name(s)
	a.Unanswered = !truth(s, "answered", true)
	if !a.Unanswered {
		r.attacks = append(r.attacks, name)
	}
	a.Flow = r.flow(s, name, duration(s, "lasts", 0, 10*time.Millisecond, r.out.Lasts-step.At))
	a.Flow.Start = step.At
}

// readFlow parses a one-way stream of packets.
func (r *reader) flow(s *strict.Section, class string, lasts time.Duration) traffic.Flow {
	f := traffic.Flow{
		Class: class, Vector: attack.Vector(s.Text("vector")), Duration: lasts,
		Destinations: prefixes(s, "to"), Sources: prefixes(s, "sources"),
		SourcePorts: ports(s, "source_ports"), DestinationPorts: ports(s, "ports"),
		Protocol: uint8(whole(s, "protocol", 255)), Size: whole(s, "size", 65_535),
	}
	if !slices.Contains(traffic.Vectors(), f.Vector) {
		s.Bad("vector", "%q is not known: %s", f.Vector, attack.VectorFix("write", f.Vector))
	}
	if len(f.Destinations) == 0 {
		s.Bad("to", "there is no target; write addresses or prefixes in [ ]")
	}
	text := s.Text("rate")
	rate, err := flowspec.ParsePacketRate(text)
	if err != nil || rate < 1 || rate > traffic.MaxPacketsPerSecond {
		s.Bad("rate", "%q: write packets per second with their unit, such as 4kpps, at most %d", text, traffic.MaxPacketsPerSecond)
	}
	f.PPS = int(rate)
	if p, ok := s.Sub("pulse"); ok {
		f.Pulse = &traffic.Pulse{On: duration(p, "on", -1, time.Millisecond, longest), Off: duration(p, "off", -1, time.Millisecond, longest)}
		p.Done()
	}
	return f
}

// readTrafficSource parses an entry of legitimate traffic. An entry with the key "kind" describes
// round trips, and any other entry describes a one-way flow. It returns false if the entry has no
// class.
func (r *reader) flowing(s *strict.Section, lasts time.Duration) (Flowing, bool) {
	f := Flowing{From: s.Text("from"), Side: TrafficKind(s.Text("side"))}
	if len(r.lab.Nodes) > 0 {
		r.node(s, "from", f.From)
	}
	if f.Side == "" {
		f.Side = Wanted
	}
	if f.Side != Wanted && f.Side != Link {
		s.Bad("side", "%q: write wanted, or link for what comes from or goes to the address of a link", f.Side)
	}
	class := s.Text("class")
	if class == "" || slices.Contains(r.classes, class) {
		s.Bad("class", "%q: write a word that no other traffic has", class)
	}
	kind := s.Text("kind")
	if kind == "" {
		start := duration(s, "start", 0, 0, lasts)
		flow := r.flow(s, class, lasts-start)
		flow.Start = start
		f.Flow = &flow
		return f, class != ""
	}
	t := traffic.Trip{
		Class: class, Kind: traffic.Kind(kind), Duration: lasts, From: address(s, "source"), To: address(s, "to"),
		Port: uint16(whole(s, "port", 65_535)), Hops: whole(s, "hops", 64), Size: whole(s, "size", 1500),
		Every: duration(s, "every", 0, 0, time.Minute), Patience: duration(s, "patience", 0, 0, time.Minute),
		Start: duration(s, "start", 0, 0, lasts-shortest), Sources: prefixes(s, "sources"), Congestion: s.Text("congestion"),
		Upload: whole(s, "upload", traffic.MaxTransfer), Download: whole(s, "download", traffic.MaxTransfer),
	}
	if err := (&traffic.Spec{Trips: []traffic.Trip{t}}).Check(); err != nil && t.To.IsValid() {
		// Check wraps the error with the number of the trip, which means nothing in a scenario.
		s.Bad("kind", "%s", cmp.Or(errors.Unwrap(err), err))
	}
	f.Trip = &t
	return f, class != ""
}

// readSignal parses a signal that the drill itself sends, and adds a Verdict objective if the step
// expects a verdict.
func (r *reader) signal(s *strict.Section, step *Step) {
	out := &SignalStep{Name: r.name(s), Want: s.Text("want"), Signal: &pb.Signal{Kind: pb.SignalKind_SIGNAL_KIND_START, Vector: s.Text("vector")}}
	step.Signal = out
	for _, p := range prefixes(s, "to") {
		out.Signal.Targets = append(out.Signal.Targets, p.String())
	}
	if len(out.Signal.GetTargets()) == 0 {
		s.Bad("to", "there is no target; write addresses or prefixes in [ ]")
	}
	if v := attack.Vector(out.Signal.GetVector()); !slices.Contains(traffic.Vectors(), v) {
		s.Bad("vector", "%q is not known: %s", v, attack.VectorFix("write", v))
	}
	for _, p := range s.Texts("protocols") {
		n, err := spelling.Protocol(p.Value)
		if err != nil {
			p.Bad("%v", err)
		}
		out.Signal.Protocols = append(out.Signal.Protocols, uint32(n))
	}
	for key, to := range map[string]*[]*pb.Range{"source_ports": &out.Signal.SourcePorts, "ports": &out.Signal.DestinationPorts} {
		for _, p := range ports(s, key) {
			*to = append(*to, &pb.Range{Low: uint32(p.Lo), High: uint32(p.Hi)})
		}
	}
	if text := s.Text("confidence"); text != "" {
		c, err := spelling.Share(text)
		if err != nil {
			s.Bad("confidence", "%v", err)
		}
		out.Signal.Confidence = c
	}
	if out.Want != "" {
		if !slices.ContainsFunc(reason.All(), func(i reason.Info) bool { return string(i.Code) == out.Want }) {
			s.Bad("want", "no verdict has the code %q; see tidegate help reason-codes", out.Want)
		}
		r.out.Objectives = append(r.out.Objectives, Objective{Measure: Verdict, Of: out.Name, Want: out.Want})
	}
}

func prefixes(s *strict.Section, key string) []traffic.Prefix {
	var out []traffic.Prefix
	for _, t := range s.Texts(key) {
		p, err := prefix(t.Value)
		if err != nil {
			t.Bad("%v", err)
			continue
		}
		out = append(out, traffic.Prefix{Prefix: p})
	}
	return out
}

func ports(s *strict.Section, key string) []traffic.Ports {
	var out []traffic.Ports
	for _, t := range s.Texts(key) {
		var p traffic.Ports
		if err := p.UnmarshalText([]byte(t.Value)); err != nil {
			t.Bad("%v", err)
			continue
		}
		out = append(out, p)
	}
	return out
}

func address(s *strict.Section, key string) netip.Addr {
	text := s.Text(key)
	if text == "" && key != "to" {
		return netip.Addr{}
	}
	p, err := spelling.Prefix(text)
	if err != nil || !p.IsSingleIP() {
		s.Bad(key, "%q is not an address, such as 203.0.113.10", text)
	}
	return p.Addr()
}

// readInt reads an integer from 0 to most. It returns 0 if the key is absent.
func whole(s *strict.Section, key string, most int) int {
	text := s.Text(key)
	if text == "" {
		return 0
	}
	n, err := spelling.Whole(text, 0, most)
	if err != nil {
		s.Bad(key, "%v", err)
	}
	return n
}
