package drill

import (
	"cmp"
	_ "embed"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/config/spelling"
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
func standardTraffic() ([]TrafficSource, error) {
	r := strict.NewReader("standard.yaml")
	top, ok := r.ParseRootSection(standardText)
	if !ok {
		return nil, r.Err()
	}
	var out []TrafficSource
	read := &scenarioReader{out: &Scenario{}, names: map[string]bool{}}
	for _, w := range top.List("wanted") {
		if f, ok := read.readTrafficSource(w, maxScenarioDuration); ok {
			out = append(out, f)
		}
		w.RejectUnknownKeys()
	}
	top.RejectUnknownKeys()
	return out, r.Err()
}

// readAttack parses an attack step, which sends real packets.
func (r *scenarioReader) readAttack(s *strict.Section, step *Step) {
	a := &AttackStep{From: s.Text("from")}
	step.Attack = a
	if a.From == "" {
		a.From = "attacker"
	}
	r.validateNodeName(s, "from", a.From)
	name := r.readUniqueName(s)
	a.Unanswered = !readBool(s, "answered", true)
	if !a.Unanswered {
		r.attacks = append(r.attacks, name)
	}
	a.Flow = r.readFlow(s, name, readDuration(s, "lasts", 0, 10*time.Millisecond, r.out.Lasts-step.At))
	a.Flow.Start = step.At
}

// readFlow parses a one-way stream of packets.
func (r *scenarioReader) readFlow(s *strict.Section, class string, lasts time.Duration) traffic.Flow {
	f := traffic.Flow{
		Class: class, Vector: attack.Vector(s.Text("vector")), Duration: lasts,
		Destinations: readPrefixes(s, "to"), Sources: readPrefixes(s, "sources"),
		SourcePorts: readPorts(s, "source_ports"), DestinationPorts: readPorts(s, "ports"),
		Protocol: uint8(readInt(s, "protocol", 255)), Size: readInt(s, "size", 65_535),
	}
	if !slices.Contains(traffic.Vectors(), f.Vector) {
		s.AddProblem("vector", "%q is not known: %s", f.Vector, attack.VectorFix("write", f.Vector))
	}
	if len(f.Destinations) == 0 {
		s.AddProblem("to", "there is no target; write addresses or prefixes in [ ]")
	}
	text := s.Text("rate")
	rate, err := flowspec.ParsePacketRate(text)
	if err != nil || rate < 1 || rate > traffic.MaxPacketsPerSecond {
		s.AddProblem("rate", "%q is not a valid rate; write packets per second with their unit, such as 4kpps, at most %d", text, traffic.MaxPacketsPerSecond)
	}
	f.PPS = int(rate)
	if p, ok := s.Subsection("pulse"); ok {
		f.Pulse = &traffic.Pulse{On: readDuration(p, "on", -1, time.Millisecond, maxScenarioDuration), Off: readDuration(p, "off", -1, time.Millisecond, maxScenarioDuration)}
		p.RejectUnknownKeys()
	}
	return f
}

// readTrafficSource parses an entry of legitimate traffic. An entry with the key "kind" describes
// round trips, and any other entry describes a one-way flow. It returns false if the entry has no
// class.
func (r *scenarioReader) readTrafficSource(s *strict.Section, lasts time.Duration) (TrafficSource, bool) {
	f := TrafficSource{From: s.Text("from"), Side: TrafficKind(s.Text("side"))}
	if len(r.lab.Nodes) > 0 {
		r.validateNodeName(s, "from", f.From)
	}
	if f.Side == "" {
		f.Side = Wanted
	}
	if f.Side != Wanted && f.Side != Link {
		s.AddProblem("side", "%q is not a valid side; write wanted, or link for traffic from or to a link address", f.Side)
	}
	class := s.Text("class")
	if class == "" || slices.Contains(r.classes, class) {
		s.AddProblem("class", "%q is empty or already in use; write a unique class name", class)
	}
	kind := s.Text("kind")
	if kind == "" {
		start := readDuration(s, "start", 0, 0, lasts)
		flow := r.readFlow(s, class, lasts-start)
		flow.Start = start
		f.Flow = &flow
		return f, class != ""
	}
	t := traffic.Trip{
		Class: class, Kind: traffic.Kind(kind), Duration: lasts, From: readAddress(s, "source"), To: readAddress(s, "to"),
		Port: uint16(readInt(s, "port", 65_535)), Hops: readInt(s, "hops", 64), Size: readInt(s, "size", 1500),
		Every: readDuration(s, "every", 0, 0, time.Minute), Patience: readDuration(s, "patience", 0, 0, time.Minute),
		Start: readDuration(s, "start", 0, 0, lasts-minScenarioDuration), Sources: readPrefixes(s, "sources"), Congestion: s.Text("congestion"),
		Upload: readInt(s, "upload", traffic.MaxTransfer), Download: readInt(s, "download", traffic.MaxTransfer),
	}
	if err := (&traffic.Spec{Trips: []traffic.Trip{t}}).Check(); err != nil && t.To.IsValid() {
		// Check wraps the error with the number of the trip, which means nothing in a scenario.
		s.AddProblem("kind", "%s", cmp.Or(errors.Unwrap(err), err))
	}
	f.Trip = &t
	return f, class != ""
}

// readSignal parses a signal that the drill itself sends, and adds a Verdict objective if the step
// expects a verdict.
func (r *scenarioReader) readSignal(s *strict.Section, step *Step) {
	out := &SignalStep{Name: r.readUniqueName(s), Want: s.Text("want"), Signal: &pb.Signal{Kind: pb.SignalKind_SIGNAL_KIND_START, Vector: s.Text("vector")}}
	step.Signal = out
	for _, p := range readPrefixes(s, "to") {
		out.Signal.Targets = append(out.Signal.Targets, p.String())
	}
	if len(out.Signal.GetTargets()) == 0 {
		s.AddProblem("to", "there is no target; write addresses or prefixes in [ ]")
	}
	if v := attack.Vector(out.Signal.GetVector()); !slices.Contains(traffic.Vectors(), v) {
		s.AddProblem("vector", "%q is not known: %s", v, attack.VectorFix("write", v))
	}
	for _, p := range s.Texts("protocols") {
		n, err := spelling.Protocol(p.Value)
		if err != nil {
			p.AddProblem("%v", err)
		}
		out.Signal.Protocols = append(out.Signal.Protocols, uint32(n))
	}
	for key, to := range map[string]*[]*pb.Range{"source_ports": &out.Signal.SourcePorts, "ports": &out.Signal.DestinationPorts} {
		for _, p := range readPorts(s, key) {
			*to = append(*to, &pb.Range{Low: uint32(p.Lo), High: uint32(p.Hi)})
		}
	}
	if text := s.Text("confidence"); text != "" {
		c, err := spelling.Share(text)
		if err != nil {
			s.AddProblem("confidence", "%v", err)
		}
		out.Signal.Confidence = c
	}
	if out.Want != "" {
		if !slices.ContainsFunc(reason.All(), func(i reason.Info) bool { return string(i.Code) == out.Want }) {
			s.AddProblem("want", "no verdict has the code %q; see tidegate help reason-codes", out.Want)
		}
		r.out.Objectives = append(r.out.Objectives, Objective{Measure: Verdict, Of: out.Name, Want: out.Want})
	}
}

func readPrefixes(s *strict.Section, key string) []traffic.Prefix {
	var out []traffic.Prefix
	for _, t := range s.Texts(key) {
		p, err := parsePrefix(t.Value)
		if err != nil {
			t.AddProblem("%v", err)
			continue
		}
		out = append(out, traffic.Prefix{Prefix: p})
	}
	return out
}

func readPorts(s *strict.Section, key string) []traffic.Ports {
	var out []traffic.Ports
	for _, t := range s.Texts(key) {
		var p traffic.Ports
		if err := p.UnmarshalText([]byte(t.Value)); err != nil {
			t.AddProblem("%v", err)
			continue
		}
		out = append(out, p)
	}
	return out
}

func readAddress(s *strict.Section, key string) netip.Addr {
	text := s.Text(key)
	if text == "" && key != "to" {
		return netip.Addr{}
	}
	p, err := spelling.Prefix(text)
	if err != nil || !p.IsSingleIP() {
		s.AddProblem(key, "%q is not an address, such as 203.0.113.10", text)
	}
	return p.Addr()
}

// readInt reads an integer between 0 and the given maximum. It returns 0 if the key is absent.
func readInt(s *strict.Section, key string, most int) int {
	text := s.Text(key)
	if text == "" {
		return 0
	}
	n, err := spelling.Whole(text, 0, most)
	if err != nil {
		s.AddProblem(key, "%v", err)
	}
	return n
}
