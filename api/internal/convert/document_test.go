package convert

import (
	"math/rand/v2"
	"net/netip"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fillDocument recursively sets every field of v to a random value that an operator may write and
// that is not the default.
func fillDocument(t *testing.T, v reflect.Value, r *rand.Rand) {
	t.Helper()
	switch p := v.Addr().Interface().(type) {
	case *netip.Addr:
		*p = netip.AddrFrom4([4]byte{192, 0, 2, byte(r.Uint32())})
		return
	case *netip.Prefix:
		*p = netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(r.Uint32())}), 24+r.IntN(9)).Masked()
		return
	case *time.Duration:
		*p = time.Duration(1+r.IntN(1e6)) * time.Millisecond
		return
	case *flowspec.Family:
		*p = []flowspec.Family{flowspec.IPv4, flowspec.IPv6}[r.IntN(2)]
		return
	case *flowspec.Range:
		*p = flowspec.Range{Lo: r.Uint64N(1000), Hi: 1000 + r.Uint64N(1000)}
		return
	case *wanted.Kind:
		*p = wanted.RTBH
		return
	case *attack.Vector:
		*p = attack.Vectors()[r.IntN(len(attack.Vectors()))].Name
		return
	case *attack.Action:
		*p = []attack.Action{
			{Kind: attack.Discard, Sample: true},
			{Kind: attack.RateLimit, Rate: flowspec.BytesPerSecond(1 + r.IntN(1e9)), Continue: true},
			{Kind: attack.RateLimitPackets, Packets: flowspec.PacketsPerSecond(1 + r.IntN(1e9))},
			{Kind: attack.Redirect, Target: flowspec.RouteTargetAS(64500, r.Uint32()>>16)},
			{Kind: attack.RedirectIP, Address: netip.MustParseAddr("192.0.2.1"), Copy: true},
			{Kind: attack.Mark, DSCP: uint8(r.IntN(64))},
			{Kind: attack.RTBH},
			attack.AskUpstream("transit-a", "transit-b/ntp"),
			attack.Scrub("dc1"),
			{Kind: attack.RTBH, Upstreams: "centre", Divert: true},
		}[r.IntN(10)]
		return
	case *inventory.ScrubberTarget:
		*p = []inventory.ScrubberTarget{{RouteTarget: flowspec.RouteTargetAS(64500, 666)}, {NextHop: netip.MustParseAddr("192.0.2.50")}}[r.IntN(2)]
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString("text-" + strconv.Itoa(r.IntN(1e6)))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int:
		v.SetInt(1 + r.Int64N(1e9))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32:
		v.SetUint(1 + r.Uint64N(1<<v.Type().Bits()-1))
	case reflect.Float64:
		v.SetFloat(float64(1+r.IntN(1e6)) / 8)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 2, 2))
		for i := range v.Len() {
			fillDocument(t, v.Index(i), r)
		}
	case reflect.Struct:
		for _, field := range v.Fields() {
			fillDocument(t, field, r)
		}
	default:
		t.Fatalf("fillDocument does not support type %s", v.Type())
	}
}

// TestEveryDocumentFieldRoundTrips checks that every field of every document survives the
// conversion to protobuf and back, and that the conversion sets every field of the protobuf
// messages.
func TestEveryDocumentFieldRoundTrips(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	told := make(map[protoreflect.FullName]bool)
	for _, kind := range []inventory.Document{
		&inventory.Customer{}, &inventory.ProtectedBlock{}, &inventory.Router{}, &inventory.Policy{}, &inventory.Safeguards{}, &inventory.Detector{},
		&inventory.Upstream{}, &inventory.Scrubber{}, &inventory.Profile{}, &inventory.Network{},
	} {
		for i := range 100 {
			v := reflect.New(reflect.TypeOf(kind).Elem())
			fillDocument(t, v.Elem(), r)
			want, _ := v.Interface().(inventory.Document)
			// A policy has either an action or a ladder, so the rounds alternate between them.
			if p, ok := want.(*inventory.Policy); ok && i%2 == 0 {
				p.Ladder = nil
			} else if ok {
				p.Action = attack.Action{}
			}
			if d, ok := want.(*inventory.Router); ok && i%2 == 0 {
				d.Carries, d.Group = wanted.Upstream, d.Name
			}
			message := DocumentProto(want)
			recordSetFields(message.ProtoReflect(), told)
			var found Violations
			if diff := cmp.Diff(want, documentFromProto(&found, message), cmp.Comparer(func(a, b netip.Addr) bool { return a == b }),
				cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" || found.List != nil {
				t.Fatalf("round trip %d of %T: violations = %v, want none; document (-want +got):\n%s", i, want, found.List, diff)
			}
		}
	}
	// Every field that is reachable from pb.Document must have been set in some round.
	seen := make(map[protoreflect.FullName]bool)
	var check func(protoreflect.MessageDescriptor)
	check = func(m protoreflect.MessageDescriptor) {
		if seen[m.FullName()] || m.FullName().Parent() != "tidegate.v1" {
			return
		}
		seen[m.FullName()] = true
		for i := range m.Fields().Len() {
			f := m.Fields().Get(i)
			if f.FullName() == "tidegate.v1.Document.progress" {
				continue // It is no stored document; see TestExportRebuildsModesAndLinkDates.
			}
			if !told[f.FullName()] {
				t.Errorf("DocumentProto never sets %s", f.FullName())
			}
			if f.Message() != nil {
				check(f.Message())
			}
		}
	}
	check((&pb.Document{}).ProtoReflect().Descriptor())
}

// recordSetFields recursively adds the names of the fields that are set in message m to the given
// set.
func recordSetFields(m protoreflect.Message, told map[protoreflect.FullName]bool) {
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		told[f.FullName()] = true
		switch {
		case f.Message() == nil:
		case f.IsList():
			for i := range v.List().Len() {
				recordSetFields(v.List().Get(i).Message(), told)
			}
		default:
			recordSetFields(v.Message(), told)
		}
		return true
	})
}
