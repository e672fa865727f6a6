package decode_test

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/flow/decode"
	"github.com/tidegate/tidegate/internal/flow/missingfields"
	"github.com/tidegate/tidegate/internal/lab/sim"
)

// values holds the field values of a record, keyed by information element ID. The tests in this
// package mostly use these elements: 1 octets, 2 packets, 4 protocol, 6 TCP flags, 7 and 11 source
// and destination port, 8 and 12 source and destination address, 10 input interface, 34 sampling
// rate, 36 active timeout, 85 and 86 running totals of octets and packets, and 152 and 153 start
// and end time in milliseconds.
type values map[int]uint64

// reverseEnterprise is added to an element ID to denote the reverse direction (RFC 5103).
const reverseEnterprise = 1 << 15

// basicTemplate describes a flow's addresses, protocol, TCP flags, ports, input interface, octets
// and packets, as element:length pairs.
const basicTemplate = "8:4 12:4 4:1 6:1 7:2 11:2 10:4 1:8 2:8"

// parseTemplate parses a list of element:length pairs such as "8:4 29305/1:8". It returns the field
// specifiers, their count, and a function that encodes a record.
func parseTemplate(text string) (specifiers []byte, count int, record func(values) []byte) {
	var fields [][2]int
	for word := range strings.FieldsSeq(text) {
		var element, length int
		word, isReverse := strings.CutPrefix(word, "29305/")
		if _, err := fmt.Sscanf(word, "%d:%d", &element, &length); err != nil {
			panic(err)
		}
		if isReverse {
			element += reverseEnterprise
		}
		fields = append(fields, [2]int{element, length})
		specifiers = binary.BigEndian.AppendUint32(specifiers, uint32(element<<16|length))
		if isReverse {
			specifiers = binary.BigEndian.AppendUint32(specifiers, 29305)
		}
	}
	return specifiers, len(fields), func(v values) (b []byte) {
		for _, f := range fields {
			b = append(b, binary.BigEndian.AppendUint64(nil, v[f[0]])[8-f[1]:]...)
		}
		return b
	}
}

// optionsDatagram returns a NetFlow v9 or IPFIX datagram with an options template and its records.
// The template's first field is the scope.
func optionsDatagram(version, domain int, template string, records ...values) []byte {
	specifiers, count, record := parseTemplate(template)
	var data [][]byte
	for _, v := range records {
		data = append(data, record(v))
	}
	if version == 9 {
		return sim.V9(noon, domain, sim.Set(1, []byte{1, 44, 0, 4, 0, byte(4*count - 4)}, specifiers), sim.Set(300, data...))
	}
	return sim.IPFIX(noon, domain, sim.Set(3, []byte{1, 44, 0, byte(count), 0, 1}, specifiers), sim.Set(300, data...))
}

// simRouter exports IPFIX with one template to its own Decoder.
type simRouter struct {
	*decode.Decoder
	t        testing.TB
	template []byte
	record   func(values) []byte
	now      time.Time
	port     uint16
	flows    []decode.Flow
}

// newRouter returns a simRouter whose template 256 has the given element:length pairs.
func newRouter(t testing.TB, template string) *simRouter {
	r := &simRouter{t: t, now: noon, port: 50000}
	r.configure(decode.Config{})
	r.define(template)
	return r
}

func (r *simRouter) configure(cfg decode.Config) {
	r.Decoder = decode.New(cfg, slog.New(slog.DiscardHandler), func(f *decode.Flow) { r.flows = append(r.flows, *f) })
}

func (r *simRouter) define(template string) {
	specifiers, count, record := parseTemplate(template)
	r.template = sim.Set(2, []byte{1, 0, byte(count >> 8), byte(count)}, specifiers)
	r.record = record
}

// message returns an IPFIX message with the router's template and the given records.
func (r *simRouter) message(domain int, records ...[]byte) []byte {
	return sim.IPFIX(r.now, domain, r.template, sim.Set(256, records...))
}

// send decodes the datagram b and returns its flows.
func (r *simRouter) send(b []byte) []decode.Flow {
	r.t.Helper()
	r.flows = nil
	if _, err := r.Read(decode.Input{From: netip.AddrPortFrom(router, r.port), At: r.now, Data: b}); err != nil {
		r.t.Fatal(err)
	}
	return r.flows
}

// export sends one record and returns the decoded flows. Unset fields default to those of a single
// TCP packet.
func (r *simRouter) export(v values) []decode.Flow {
	r.t.Helper()
	for element, usual := range (values{8: 0xc6336401, 12: 0xcb007107, 4: 6, 7: 443, 11: 40000, 1: 1000, 2: 1}) {
		v[element] = cmp.Or(v[element], usual)
	}
	return r.send(r.message(7, r.record(v)))
}

// TestSamplingRateIsReadFromOptionsRecords checks which sampling rate a flow gets from options
// records with various rate fields and scopes. The rate must be 0 if the records are ambiguous or
// implausible. Templates are written as element:length pairs.
func TestSamplingRateIsReadFromOptionsRecords(t *testing.T) {
	// The first arguments of optionsDatagram are the version (10 for IPFIX) and the domain. The
	// flow is in domain 7. A rate is given by element 34, by an interval and a space (305 and 306),
	// by a sample size and a population (309 and 310), or by a probability (311).
	for name, row := range map[string]struct {
		options []byte
		want    uint64 // rate of a flow with template 256 and input interface 5
	}{
		"interval without space":  {optionsDatagram(10, 7, "302:4 305:4 309:4 310:4", values{305: 1, 309: 1, 310: 256}), 256},
		"space of zero, not used": {optionsDatagram(10, 7, "302:4 305:4 306:4 309:4 310:4", values{305: 1, 309: 2, 310: 512}), 256},
		"unsampled":               {optionsDatagram(10, 7, "302:4 305:4 306:4", values{305: 1}), 1},
		"only an interval":        {optionsDatagram(10, 7, "302:4 305:4", values{305: 500}), 500},
		"probability as float32":  {optionsDatagram(10, 7, "302:4 311:4", values{311: uint64(math.Float32bits(0.001))}), 1000},
		"by interface in v9":      {optionsDatagram(9, 7, "2:4 34:4", values{2: 5, 34: 2000}, values{2: 6, 34: 100}), 2000},
		"by interface in IPFIX":   {optionsDatagram(10, 7, "10:4 34:4", values{10: 6, 34: 100}, values{10: 5, 34: 50}, values{34: 9}), 50},
		"default for interfaces":  {optionsDatagram(10, 7, "10:4 34:4", values{34: 9}, values{10: 6, 34: 100}), 9},
		"other interfaces differ": {optionsDatagram(10, 7, "10:4 34:4", values{10: 4, 34: 9}, values{10: 6, 34: 100}), 0},
		"by template":             {optionsDatagram(10, 7, "145:2 34:4", values{145: 256, 34: 64}, values{145: 257, 34: 8}), 64},
		"line cards differ":       {optionsDatagram(9, 7, "3:4 34:4", values{3: 1, 34: 64}, values{3: 2, 34: 8}), 0},
		"by domain":               {optionsDatagram(10, 0, "149:4 34:4", values{149: 7, 34: 64}, values{149: 8, 34: 8}), 64},
		"by physical interface":   {optionsDatagram(10, 7, "252:4 34:4", values{252: 5, 34: 64}, values{252: 6, 34: 8}), 64},
		"by direction":            {optionsDatagram(9, 7, "2:4 61:1 34:4", values{2: 5, 34: 64}, values{2: 5, 61: 1, 34: 8}), 64},
		"by an unknown scope":     {optionsDatagram(10, 7, "143:4 34:4", values{143: 1, 34: 64}, values{143: 2, 34: 8}, values{143: 3, 34: 8}), 0},
		"one rate for all scopes": {optionsDatagram(10, 7, "143:4 34:4", values{143: 1, 34: 64}, values{143: 2, 34: 64}), 64},
		"bytes swapped":           {optionsDatagram(10, 7, "149:4 34:4", values{34: 0xd0070000}), 0},
	} {
		r := newRouter(t, basicTemplate)
		r.send(row.options)
		if got := r.export(values{10: 5})[0].Rate; got != row.want {
			t.Errorf("%s: Rate = %d, want %d", name, got, row.want)
		}
	}
}

// TestConfiguredRateOverridesExportedRate checks that a rate in Config.Sampling replaces the rate
// in a record, and that the status reports the override.
func TestConfiguredRateOverridesExportedRate(t *testing.T) {
	r := newRouter(t, basicTemplate+" 34:4")
	r.configure(decode.Config{Sampling: map[netip.Prefix]uint64{netip.PrefixFrom(router, 32): 256}})
	f := r.export(values{34: 65536})[0]
	if s := r.Status(router); f.Rate != 256 || s.RateOrigin != decode.RateOverridden || s.ExportedRate != 65536 {
		t.Errorf("got Rate %d and status %+v, want Rate 256, RateOverridden and ExportedRate 65536", f.Rate, s)
	}
}

// TestTemplatesAndRatesArePerSourcePort checks that two exporting processes with the same address,
// domain and template ID keep their own templates and sampling rates.
func TestTemplatesAndRatesArePerSourcePort(t *testing.T) {
	// The first process announces 1:100 and its template. Its record is held back until the end.
	r := newRouter(t, basicTemplate)
	r.send(optionsDatagram(10, 7, "149:4 34:4", values{34: 100}))
	r.send(r.message(7))
	first := sim.IPFIX(noon, 7, sim.Set(256, r.record(values{8: 1, 12: 2, 1: 500, 2: 1})))
	// The second process, on the next port, has another field order and announces 1:3000.
	r.port++
	r.define("2:8 1:8 " + strings.TrimSuffix(basicTemplate, " 1:8 2:8"))
	r.send(optionsDatagram(10, 7, "149:4 34:4", values{34: 3000}))
	second := r.export(values{1: 700})[0]
	r.port--
	if f := r.send(first)[0]; f.Bytes != 500 || f.Rate != 100 || second.Bytes != 700 || second.Rate != 3000 {
		t.Errorf("got flows %+v and %+v, want 500 bytes at rate 100 and 700 bytes at rate 3000", f, second)
	}
}

// TestLongFlowRecordsGiveCorrectPacketRate checks that Packets divided by Duration is the true rate
// of a long flow, for each way in which exporters report counters and start times. The flow has
// 1,000 packets per second, and 100 in the reverse direction, and is exported every 10 s.
func TestLongFlowRecordsGiveCorrectPacketRate(t *testing.T) {
	const times = "8:4 12:4 4:1 7:2 11:2 152:8 153:8 "
	for name, row := range map[string]struct {
		template      string
		totals, fresh bool // totals: cumulative counters; fresh: each record has a new start time
		timeout       bool // the exporter announces its active timeout
		age           int  // age of the flow in seconds when the test starts
		wrong         int  // number of initial records whose rate is not checked
	}{
		"start kept":                    {template: times + "1:8 2:8 29305/1:8 29305/2:8"},
		"start kept, joined late":       {template: times + "1:8 2:8 29305/1:8 29305/2:8", age: 7200, wrong: 1},
		"start kept, timeout exported":  {template: times + "1:8 2:8 29305/1:8 29305/2:8", age: 1200, timeout: true, wrong: 1},
		"totals":                        {template: times + "85:8 86:8 29305/85:8 29305/86:8", totals: true},
		"totals, joined late":           {template: times + "85:8 86:8 29305/85:8 29305/86:8", totals: true, age: 7200},
		"totals without times":          {template: "8:4 12:4 4:1 7:2 11:2 85:8 86:8 29305/85:8 29305/86:8", totals: true, wrong: 1},
		"totals of each record, as yaf": {template: times + "85:8 86:8 29305/85:8 29305/86:8", fresh: true},
	} {
		r := newRouter(t, row.template)
		if row.timeout {
			r.send(optionsDatagram(10, 7, "144:4 36:2 37:2", values{36: 10, 37: 15}))
		}
		start := noon.Add(-time.Duration(row.age) * time.Second)
		for i := range 5 {
			if row.fresh {
				start = r.now
			}
			r.now = r.now.Add(10 * time.Second)
			n := uint64(10_000)
			if row.totals {
				n = uint64(r.now.Sub(start).Milliseconds())
			}
			flows := r.export(values{
				152: uint64(start.UnixMilli()), 153: uint64(r.now.UnixMilli()), 1: 900 * n, 2: n, 85: 900 * n, 86: n,
				reverseEnterprise + 1: 10 * n, reverseEnterprise + 2: n / 10, reverseEnterprise + 85: 10 * n, reverseEnterprise + 86: n / 10,
			})
			// The first flow is the forward direction, and the second is the reverse.
			for j, want := range []float64{1000, 100} {
				if got := float64(flows[j].Packets) / flows[j].Duration.Seconds(); i >= row.wrong && math.Abs(got/want-1) > 0.01 {
					t.Errorf("%s, record %d: %.0f packets a second, want %.0f", name, i, got, want)
				}
			}
		}
	}
}

// TestCounterDeltaIsCorrectAfterWrapOrReset checks the increase that is derived from cumulative
// counters after they wrap or are reset. In each case the second record adds 400,000 packets of
// 1,500 octets in 10 s.
func TestCounterDeltaIsCorrectAfterWrapOrReset(t *testing.T) {
	const times = " 152:8 153:8"
	for name, row := range map[string]struct {
		fields        string
		before, after uint64 // packets
	}{
		"32-bit octets wrap": {"85:4 86:4" + times, 2_600_000, 3_000_000},
		"wrap without times": {"85:4 86:4", 2_600_000, 3_000_000},
		"counters are reset": {"85:8 86:8" + times, 2_600_000, 400_000},
	} {
		r := newRouter(t, "8:4 12:4 4:1 7:2 11:2 "+row.fields)
		start := uint64(noon.Add(-time.Minute).UnixMilli())
		var f decode.Flow
		for _, packets := range []uint64{row.before, row.after} {
			r.now = r.now.Add(10 * time.Second)
			f = r.export(values{152: start, 153: uint64(r.now.UnixMilli()), 85: 1500 * packets, 86: packets})[0]
		}
		if f.Packets != 400_000 || f.Bytes != 1500*400_000 || f.Duration != 10*time.Second {
			t.Errorf("%s: got %d packets and %d octets in %s, want 400000 packets and 600000000 octets in 10s", name, f.Packets, f.Bytes, f.Duration)
		}
	}
}

// TestIPOctetsPreferredOverFrameOctets checks that a flow's bytes come from octetDeltaCount
// (element 1) if the record has it, and otherwise from layer2OctetDeltaCount (element 352).
func TestIPOctetsPreferredOverFrameOctets(t *testing.T) {
	for template, want := range map[string]uint64{"352:8": 1042, "352:8 1:8": 1028} {
		r := newRouter(t, "8:4 12:4 4:1 7:2 11:2 2:8 "+template)
		if f := r.export(values{4: 17, 352: 1042, 1: 1028})[0]; f.Bytes != want || f.LengthSlack != missingfields.MaxOverhead {
			t.Errorf("template %s: Bytes = %d, LengthSlack = %d; want %d, %d", template, f.Bytes, f.LengthSlack, want, missingfields.MaxOverhead)
		}
	}
}

// TestFlowSampledNetFlow5DoesNotScaleLargeFlow checks that ipt_NETFLOW is recognized by the
// microseconds in its header. It samples whole flows, so a single large flow must not be multiplied
// by the sampling rate.
func TestFlowSampledNetFlow5DoesNotScaleLargeFlow(t *testing.T) {
	transfer := udp
	transfer.Packets = 60_000
	transfer.Bytes = 90e6
	for name, row := range map[string]struct {
		fractions []uint32 // sub-second time field of each header
		want      uint64
	}{
		"ipt_NETFLOW":   {[]uint32{999_999, 5_000}, 1},
		"nanoseconds":   {[]uint32{514_932_000, 5_000}, 100},
		"whole seconds": {[]uint32{0, 0}, 100},
	} {
		r := newRouter(t, basicTemplate)
		var got uint64
		for _, fraction := range row.fractions {
			b := sim.V5(noon, 100, transfer)
			binary.BigEndian.PutUint32(b[12:], fraction)
			got = r.send(b)[0].Rate
		}
		if got != row.want {
			t.Errorf("%s: Rate of a large flow = %d, want %d", name, got, row.want)
		}
	}
}

// TestFlowSamplingDoesNotScaleLoneLargeFlow checks an exporter that samples whole flows at 1:100. A
// single large transfer must count once, while a small flow and a group of similar large flows are
// multiplied by the rate.
func TestFlowSamplingDoesNotScaleLoneLargeFlow(t *testing.T) {
	for name, sampler := range map[string][]byte{
		"v9":         optionsDatagram(9, 7, "1:4 48:1 49:1 50:2", values{50: 100}),
		"random":     optionsDatagram(10, 7, "149:4 302:1 390:1 309:1 310:2", values{390: 3, 309: 1, 310: 100}),
		"systematic": optionsDatagram(10, 7, "149:4 302:1 390:1 396:1 397:2", values{390: 1, 396: 1, 397: 100}),
	} {
		r := newRouter(t, basicTemplate)
		r.send(sampler)
		// The transfer has 60,000 packets. The spoofed flow has one, and each of the 200 reflectors
		// sends 600.
		transfer := r.export(values{2: 60_000, 1: 90e6})[0].Rate
		spoofed := r.export(values{})[0].Rate
		var reflected uint64
		for source := range uint64(200) {
			reflected += r.export(values{8: 1 + source, 2: 600, 1: 280_800})[0].Rate
		}
		again := r.export(values{2: 60_000, 1: 90e6})[0].Rate
		if transfer != 1 || again != 1 || spoofed != 100 || reflected < 18_000 {
			t.Errorf("%s: got rates %d and %d for the transfer, %d for a single packet and %d in total for 200 reflectors; want 1, 1, 100 and at least 18000", name, transfer, again, spoofed, reflected)
		}
	}
}

// TestUnreportedFieldsAreMarkedUnknown checks that Flow.Unknown names the fields that a template
// lacks, that the exporter never fills in, or that do not describe the packets on the wire.
func TestUnreportedFieldsAreMarkedUnknown(t *testing.T) {
	const all = missingfields.Protocol | missingfields.Ports | missingfields.TCPFlags
	for name, row := range map[string]struct {
		template string
		flags    uint64 // TCP flags of the preceding flows
		record   values
		want     missingfields.Fields
	}{
		"no flags in the template": {"8:4 12:4 4:1 7:2 11:2 1:8 2:8", 16, values{}, missingfields.TCPFlags},
		"flags always zero":        {basicTemplate, 0, values{}, missingfields.TCPFlags},
		"a true null packet":       {basicTemplate, 16, values{}, 0},
		"no ports":                 {"8:4 12:4 4:1 1:8 2:8", 16, values{4: 17}, missingfields.Ports},
		"no ICMP type":             {"8:4 12:4 4:1 1:8 2:8", 16, values{4: 1}, missingfields.Ports},
		"ICMP type without code":   {"8:4 12:4 4:1 176:1 1:8 2:8", 16, values{4: 1, 176: 3}, missingfields.Ports},
		"ICMP type and code":       {"8:4 12:4 4:1 176:1 177:1 1:8 2:8", 16, values{4: 1, 176: 3, 177: 3}, 0},
		"no protocol":              {"8:4 12:4 1:8 2:8", 16, values{}, all},
		"reassembled":              {basicTemplate, 16, values{4: 17, 1: 3796}, missingfields.Length},
		"payload counters":         {"8:4 12:4 4:1 7:2 11:2 231:8 298:8", 16, values{4: 17, 231: 900, 298: 1}, missingfields.Length},
		"flags of one direction":   {basicTemplate + " 29305/1:8 29305/2:8", 16, values{6: 2, reverseEnterprise + 1: 60, reverseEnterprise + 2: 1}, missingfields.TCPFlags},
	} {
		r := newRouter(t, row.template)
		// Twenty flows first show which fields the exporter fills in.
		for source := range uint64(20) {
			r.export(values{8: 1 + source, 6: row.flags, 231: 1})
		}
		flows := r.export(row.record)
		if got := flows[len(flows)-1].Unknown; got != row.want {
			t.Errorf("%s: Unknown = %q, want %q", name, got, row.want)
		}
	}
	// Protocol 44 is the IPv6 fragment header, which hides the real protocol.
	fragment := tcp6
	fragment.Protocol = 44
	b := sim.IPFIX(noon, 1, sim.Set(2, sim.Template(256, sim.FlowFields(true)...)), sim.Set(256, sim.Record(fragment)))
	if got := decodeOne(t, noon, b).Unknown; got != all {
		t.Errorf("IPv6 fragment header: Unknown = %q, want %q", got, all)
	}
}

// TestLinkOverheadIsLearnedPerInterface checks that the link-layer overhead is inferred and
// subtracted separately for two interfaces, of which one has an additional VLAN tag.
func TestLinkOverheadIsLearnedPerInterface(t *testing.T) {
	r := newRouter(t, basicTemplate)
	overheads := map[uint64]uint64{1: 18, 2: 22}
	// The exporter adds the overhead to three common TCP packet lengths. It must then be subtracted
	// from UDP packets of 1028 octets.
	for source := range uint64(60) {
		for input, overhead := range overheads {
			r.export(values{8: 1 + source, 10: input, 6: 16, 1: overhead + []uint64{40, 52, 1500}[source%3]})
		}
	}
	for input, overhead := range overheads {
		if f := r.export(values{10: input, 4: 17, 2: 3, 1: 3 * (1028 + overhead)})[0]; f.Bytes != 3*1028 || f.LengthSlack != 0 {
			t.Errorf("interface %d: Bytes = %d, LengthSlack = %d; want 3084, 0", input, f.Bytes, f.LengthSlack)
		}
	}
	if s := r.Status(router); !s.OverheadKnown || s.Overhead != 22 || s.Missing != 0 {
		t.Errorf("Status = %+v, want a known Overhead of 22 and no missing fields", s)
	}
}

// TestSFlowSummaryCompletesTruncatedHeader checks that the TCP flags of a truncated packet header
// are unknown, unless the sample also has a sampled_ipv4 record that supplies them.
func TestSFlowSummaryCompletesTruncatedHeader(t *testing.T) {
	syn := udp
	syn.Protocol = 6
	syn.TCPFlags = 2
	b := sim.SFlowDatagram(router, 1000, 7, sim.Frame(syn, 0)[:40])
	if f := decodeOne(t, noon, b); f.Unknown != missingfields.TCPFlags || f.SourcePort != 53 {
		t.Errorf("without a summary: got %+v, want source port 53 and only the TCP flags unknown", f)
	}
	// Append a sampled_ipv4 record: its type and length, and then the packet's length, protocol,
	// addresses, ports, TCP flags and type of service.
	for _, word := range []uint32{3, 32, 58, 6, 0xc6336401, 0xcb007107, 53, 40000, 2, 0} {
		b = binary.BigEndian.AppendUint32(b, word)
	}
	b[35] += 40 // the sample's length
	b[67]++     // the sample's record count
	if f := decodeOne(t, noon, b); f.Unknown != 0 || f.TCPFlags != 2 || f.Bytes != 40 || f.LengthSlack != 0 {
		t.Errorf("with a summary: got %+v, want SYN, exactly 40 bytes and no unknown fields", f)
	}
}

// sflowWithPool returns an sFlow datagram with one 1:1000 sample, and the given sequence numbers,
// sample pool and drop count.
func sflowWithPool(datagram, sample, pool, drops int) []byte {
	s := sim.FlowSample{Sequence: sample, Rate: 1000, Pool: pool, Header: sim.Frame(udp, 100), Length: 142}
	b := sim.SFlow{Agent: router, Sequence: datagram, Samples: []sim.FlowSample{s}}.Bytes()
	binary.BigEndian.PutUint32(b[52:], uint32(drops))
	return b
}

// TestSFlowRateCompensatesForLostSamples checks that the estimated traffic stays close to the true
// traffic when samples are missing. An agent takes 1,000 samples per second. From second 2 to 12,
// it drops some of them, or the network loses some.
func TestSFlowRateCompensatesForLostSamples(t *testing.T) {
	for name, row := range map[string]struct {
		dropped, lost float64
		tellsDrops    bool
	}{
		"nothing is lost":                       {},
		"the agent drops":                       {dropped: 0.9, tellsDrops: true},
		"drops visible only in the sample pool": {dropped: 0.8},
		"the network loses":                     {lost: 0.8},
		"both":                                  {dropped: 0.5, lost: 0.5, tellsDrops: true},
	} {
		r := newRouter(t, basicTemplate)
		random := rand.New(rand.NewPCG(1, 2))
		var sent, pool, drops int
		var seconds [16]float64
		for ms := range 1000 * len(seconds) {
			r.now = noon.Add(time.Duration(ms) * time.Millisecond)
			pool += int(1000 * random.ExpFloat64())
			trouble := ms >= 2000 && ms < 12_000
			if trouble && random.Float64() < row.dropped {
				if row.tellsDrops {
					drops++
				}
				continue
			}
			sent++
			if !trouble || random.Float64() >= row.lost {
				// The true traffic is a million packets per second.
				seconds[ms/1000] += float64(r.send(sflowWithPool(sent, sent, pool, drops))[0].Rate) / 1e6
			}
		}
		if slices.Min(seconds[4:]) < 0.8 || slices.Max(seconds[:]) > 1.25 {
			t.Errorf("%s: estimated share of the traffic per second = %.2f, want at most 1.25, and at least 0.8 from second 4", name, seconds)
		}
	}
}

// TestIrregularSequenceNumbersDoNotInflateRate checks that restarted, forged, reordered or shared
// sequence numbers are not mistaken for loss. No datagram is lost, so no flow's rate may exceed the
// sampling rate.
func TestIrregularSequenceNumbersDoNotInflateRate(t *testing.T) {
	// Each function gives the sequence number and the domain of datagram i, with integer division.
	for name, number := range map[string]func(i int) (sequence, domain int){
		"restart":               func(i int) (int, int) { return i % 700, 1 },
		"restart further on":    func(i int) (int, int) { return i + i/500*90_000, 1 },
		"forged, far":           func(i int) (int, int) { return i + i%97/96*500_000, 1 },
		"forged, near":          func(i int) (int, int) { return i + i%97/96*900, 1 },
		"reordered":             func(i int) (int, int) { return i ^ (min(i/100, 1) * 31), 1 },
		"two processes":         func(i int) (int, int) { return i/2 + i%2*300, 1 },
		"counts two collectors": func(i int) (int, int) { return 2 * i, 1 },
		"counts records":        func(i int) (int, int) { return min(i, 50) + 4*max(i-50, 0), 1 },
		"domains share numbers": func(i int) (int, int) { return i, i / 3 % 4 },
	} {
		r := newRouter(t, basicTemplate)
		template := sim.Set(0, sim.Template(256, sim.FlowFields(false)...))
		r.send(optionsDatagram(9, 0, "1:4 34:4", values{34: 1000}))
		heaviest := uint64(0)
		for i := range 1500 {
			r.now = r.now.Add(10 * time.Millisecond)
			sequence, domain := number(i)
			b := sim.V9(r.now, domain, template, sim.Set(256, slices.Repeat(sim.Record(udp), 4)))
			binary.BigEndian.PutUint32(b[12:], uint32(sequence))
			heaviest = max(heaviest, r.send(b)[0].Rate)
		}
		if heaviest != 1000 {
			t.Errorf("%s: highest Rate = %d, want 1000", name, heaviest)
		}
	}
}

// TestGapsRaiseRateOnlyIfTrafficConfirmsLoss checks that sequence gaps are compensated only if the
// traffic that arrives confirms the loss. From second 10 on, the sequence numbers indicate that at
// least half of the datagrams are lost, which is true only in some cases.
func TestGapsRaiseRateOnlyIfTrafficConfirmsLoss(t *testing.T) {
	const usual, seconds = 100, 40 // usual is in datagrams per second
	for name, row := range map[string]struct {
		step        int     // increment of the sequence number from second 10 on
		flood, lost float64 // extra datagrams per second; fraction of datagrams lost
		later       int     // seconds by which the flood follows the gaps
	}{
		"a second collector is counted": {step: 2},
		"the same, and a later surge":   {step: 2, flood: usual, later: 5},
		"forged":                        {step: 50},
		"forged, and a later surge":     {step: 50, flood: usual, later: 5},
		"loss":                          {step: 1, lost: 0.8},
		"a flood through a bottleneck":  {step: 1, flood: 4 * usual, lost: 0.8},
	} {
		r := newRouter(t, basicTemplate)
		random := rand.New(rand.NewPCG(1, 2))
		sequence := 0
		var packets float64
		for ms := range 1000 * seconds {
			r.now = noon.Add(time.Duration(ms) * time.Millisecond)
			trouble := ms >= 10_000
			f := sim.Flow{Source: udp.Source, Destination: udp.Destination, Protocol: 6, TCPFlags: 16, Packets: 1, Bytes: 60 << random.IntN(5)}
			switch draw := 1000 * random.Float64(); {
			case draw < usual:
			case ms >= 1000*(10+row.later) && draw < usual+row.flood:
				f.TCPFlags = 2
				f.Bytes = 40
			default:
				continue
			}
			sequence++
			if trouble {
				sequence += row.step - 1
			}
			if trouble && random.Float64() < row.lost {
				continue
			}
			b := sim.V5(r.now, 1000, f)
			binary.BigEndian.PutUint32(b[16:], uint32(sequence))
			rate := r.send(b)[0].Rate
			if row.lost == 0 && rate != 1000 {
				t.Fatalf("%s: after %d ms: Rate = %d, want 1000", name, ms, rate)
			}
			if ms >= 15_000 {
				packets += float64(rate)
			}
		}
		if share := packets / (usual + row.flood) / 1000 / (seconds - 15); share < 0.85 || share > 1.15 {
			t.Errorf("%s: estimated share of the traffic = %.2f, want 0.85 to 1.15", name, share)
		}
	}
}

// TestHostileTemplatesStayWithinMemoryLimit checks that templates with zero-length fields are
// rejected, and that a flood of templates and of data without templates does not grow the heap far
// beyond Config.Memory.
func TestHostileTemplatesStayWithinMemoryLimit(t *testing.T) {
	// Element 210 is padding.
	for _, template := range []string{"4:1" + strings.Repeat(" 210:0", 2000), "210:0 4:0"} {
		r := newRouter(t, template)
		if _, err := r.Decode(router, noon, r.message(1, make([]byte, 8900))); err == nil || r.Counts.Flows > 0 {
			t.Errorf("template %.20q: Decode error = %v, Counts = %+v; want an error and no flows", template, err, r.Counts)
		}
	}
	r := newRouter(t, basicTemplate+strings.Repeat(" 210:1", 500))
	r.configure(decode.Config{Memory: 1 << 20})
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	for i := range 5000 {
		from := netip.AddrFrom4([4]byte{198, 18, 0, byte(i % 50)})
		_, _ = r.Decode(from, noon, r.message(i))
		_, _ = r.Decode(from, noon, sim.IPFIX(noon, i, sim.Set(999, make([]byte, 1400))))
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	if grown := int64(after.HeapAlloc) - int64(before.HeapAlloc); grown > 2<<20 || r.Counts.Bad == 0 {
		t.Errorf("heap grew by %d octets, Counts = %+v; want at most 2 MiB and Bad > 0", grown, r.Counts)
	}
}

// TestDecodeDoesNotAllocate checks that repeatedly decoding a NetFlow v5, sFlow or IPFIX datagram
// allocates no memory.
func TestDecodeDoesNotAllocate(t *testing.T) {
	r := newRouter(t, basicTemplate)
	d := decode.New(decode.Config{}, slog.New(slog.DiscardHandler), func(*decode.Flow) {})
	for _, b := range [][]byte{sim.V5(noon, 1, udp), sflowWithPool(1, 1, 1000, 0), r.message(1, r.record(values{8: 1, 12: 2, 1: 99, 2: 1}))} {
		if n := testing.AllocsPerRun(20, func() { _, _ = d.Decode(router, noon, b) }); n > 0 {
			t.Errorf("version %d: %v allocations per Decode, want 0", b[1], n)
		}
	}
}

// TestTotalCountersWithoutTimestampsBecomeDeltas checks how running totals without timestamps are
// converted to packet counts. A record counts its increase over the previous one, and is capped at
// 100 packets if it is late or may cover the time before the decoder started.
func TestTotalCountersWithoutTimestampsBecomeDeltas(t *testing.T) {
	r := newRouter(t, "8:4 12:4 4:1 7:2 11:2 85:8 86:8")
	for _, step := range []struct {
		name              string
		after             time.Duration
		port, total, want uint64
	}{
		{"an old flow after a restart", 0, 1, 1_000_000, 100},
		{"its next record", 10 * time.Second, 1, 1_020_000, 20_000},
		{"a late record", time.Second, 1, 1_010_000, 100},
		{"a short flow", time.Second, 2, 30, 30},
		{"a flow that began after the restart", 6 * time.Minute, 3, 50_000, 50_000},
	} {
		r.now = r.now.Add(step.after)
		flows := r.export(values{11: step.port, 85: 900 * step.total, 86: step.total})
		if len(flows) != 1 || flows[0].Packets != step.want || flows[0].Bytes != 900*step.want {
			t.Errorf("%s: got %+v, want one flow with %d packets and %d bytes", step.name, flows, step.want, 900*step.want)
		}
	}
}

// TestRecordsWaitLimitedTimeForTheirTemplate checks that a record is decoded if its template
// arrives 20 s later, and is dropped and reported in TemplateMissed if it arrives 40 s later.
func TestRecordsWaitLimitedTimeForTheirTemplate(t *testing.T) {
	for _, wait := range []time.Duration{20 * time.Second, 40 * time.Second} {
		r := newRouter(t, basicTemplate)
		r.send(sim.IPFIX(r.now, 7, sim.Set(256, r.record(values{8: 1, 12: 2, 4: 17, 1: 100, 2: 1}))))
		r.now = r.now.Add(wait)
		flows := r.send(sim.IPFIX(r.now, 7, r.template))
		missed := !r.Status(router).TemplateMissed.IsZero()
		if wait > 30*time.Second {
			if len(flows) != 0 || !missed {
				t.Errorf("template after %s: got flows %+v, missed = %t; want no flows and missed = true", wait, flows, missed)
			}
		} else if len(flows) != 1 || flows[0].Age != wait || missed {
			t.Errorf("template after %s: got flows %+v, missed = %t; want one flow of that age and missed = false", wait, flows, missed)
		}
	}
}

// TestMappedSourceIsUnmappedOnlyInIPv4Flow checks that an IPv4-mapped source address is converted
// to IPv4 only if the destination is IPv4 too.
func TestMappedSourceIsUnmappedOnlyInIPv4Flow(t *testing.T) {
	source := netip.MustParseAddr("::ffff:198.51.100.1")
	for destination, want := range map[string]netip.Addr{"2001:db8::7": source, "::ffff:203.0.113.7": source.Unmap()} {
		r := newRouter(t, "27:16 28:16 4:1 1:1 2:1")
		record := append(source.AsSlice(), netip.MustParseAddr(destination).AsSlice()...)
		flows := r.send(r.message(7, append(record, 17, 100, 1)))
		if len(flows) != 1 || flows[0].Source != want {
			t.Errorf("destination %s: got %+v, want one flow with source %s", destination, flows, want)
		}
	}
}
