package codec

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"strconv"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	raftv1 "github.com/tidegate/tidegate/proto/tidegate/raft/v1"
)

// fill sets every field of v, at any depth, to a random non-zero value. A round trip then reveals
// any field that the codec omits, including fields that are added later.
func fill(t testing.TB, v reflect.Value, r *rand.Rand) {
	t.Helper()
	switch p := v.Addr().Interface().(type) {
	case *time.Time:
		*p = time.Unix(r.Int64N(4e9), r.Int64N(1e9)).UTC()
		return
	case *time.Duration:
		*p = time.Duration(1 + r.Int64N(1e15))
		return
	case *netip.Addr:
		*p = randomAddr(r)
		return
	case *netip.Prefix:
		a := randomAddr(r)
		*p = netip.PrefixFrom(a, r.IntN(a.BitLen()+1))
		return
	case *inventory.Document:
		doc := reflect.New(reflect.TypeOf(documents()[r.IntN(len(documents()))]).Elem())
		fill(t, doc.Elem(), r)
		*p, _ = doc.Interface().(inventory.Document)
		return
	}
	if words := enumStrings(v.Type()); words != nil {
		v.SetString(words[1+r.IntN(len(words)-1)])
		return
	}
	if n, ok := enumMaxValues()[v.Type()]; ok {
		v.SetUint(1 + r.Uint64N(n))
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString("text " + strconv.Itoa(r.IntN(1e6)))
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int32:
		v.SetInt(1 + r.Int64N(1e9))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1 + r.Uint64N(1<<v.Type().Bits()-1))
	case reflect.Float32, reflect.Float64:
		v.SetFloat(float64(1+r.IntN(1e6)) / 8)
	case reflect.Array:
		for i := range v.Len() {
			fill(t, v.Index(i), r)
		}
	case reflect.Slice:
		s := reflect.MakeSlice(v.Type(), 1+r.IntN(3), 3)
		for i := range s.Len() {
			fill(t, s.Index(i), r)
		}
		v.Set(s)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem(), r)
	case reflect.Struct:
		for _, field := range v.Fields() {
			fill(t, field, r)
		}
	default:
		t.Fatalf("fill does not support the type %s", v.Type())
	}
}

func randomAddr(r *rand.Rand) netip.Addr {
	if r.IntN(2) == 0 {
		var a [4]byte
		for i := range a {
			a[i] = byte(r.Uint32())
		}
		return netip.AddrFrom4(a)
	}
	var a [16]byte
	for i := range a {
		a[i] = byte(r.Uint32())
	}
	return netip.AddrFrom16(a)
}

func documents() []inventory.Document {
	return []inventory.Document{
		&inventory.Customer{}, &inventory.ProtectedBlock{}, &inventory.Router{}, &inventory.Policy{}, &inventory.Safeguards{}, &inventory.Detector{},
		&inventory.Upstream{}, &inventory.Scrubber{}, &inventory.Profile{}, &inventory.Network{},
	}
}

func enumMaxValues() map[reflect.Type]uint64 {
	return map[reflect.Type]uint64{
		reflect.TypeFor[record.Origin]():          uint64(len(raftv1.Origin_name) - 1),
		reflect.TypeFor[record.Phase]():           uint64(len(raftv1.Phase_name) - 1),
		reflect.TypeFor[attack.ActionKind]():      uint64(len(raftv1.ActionKind_name) - 1),
		reflect.TypeFor[record.VerdictKind]():     uint64(len(raftv1.VerdictKind_name) - 1),
		reflect.TypeFor[flowspec.Family]():        uint64(len(raftv1.Family_name) - 1),
		reflect.TypeFor[flowspec.ActionType]():    uint64(len(raftv1.RuleActionType_name) - 1),
		reflect.TypeFor[flowspec.RTForm]():        uint64(len(raftv1.RouteTargetForm_name) - 1),
		reflect.TypeFor[wanted.Kind]():            uint64(len(raftv1.RouteKind_name) - 1),
		reflect.TypeFor[record.OverlapKind]():     uint64(record.OverlapShadowed),
		reflect.TypeFor[flowspec.ComponentType](): uint64(flowspec.FlowLabel),
	}
}

func enumStrings(t reflect.Type) []string {
	switch t {
	case reflect.TypeFor[inventory.DocumentKind]():
		return convertStrings[string](DocumentKinds())
	case reflect.TypeFor[inventory.LinkState]():
		return convertStrings[string](linkStates())
	case reflect.TypeFor[inventory.BlockKind]():
		return convertStrings[string](blockKinds())
	case reflect.TypeFor[inventory.Validation]():
		return convertStrings[string](validationModes())
	case reflect.TypeFor[record.EndCause]():
		return convertStrings[string](endCauses())
	case reflect.TypeFor[space.ExemptionKind]():
		return convertStrings[string](exemptionKinds())
	case reflect.TypeFor[record.AskKind]():
		return convertStrings[string](approvalKinds())
	case reflect.TypeFor[record.OrderKind]():
		return convertStrings[string](pendingRequestKinds())
	case reflect.TypeFor[record.ScrubberState]():
		return []string{"", string(record.ScrubberUp), string(record.ScrubberDown), string(record.ScrubberUnknown)}
	case reflect.TypeFor[record.OrderStatus]():
		return convertStrings[string](pendingRequestStatuses())
	}
	return nil
}

func changes() []policy.Change {
	return []policy.Change{
		&policy.PutDocument{}, &policy.DeleteDocument{}, &policy.PutMitigation{}, &policy.EndMitigation{}, &policy.PutAttack{},
		&policy.PutResult{}, &policy.PutLease{}, &policy.PutFreeze{}, &policy.EndFreeze{}, &policy.PutQuarantine{}, &policy.EndQuarantine{},
		&policy.BeginAudit{}, &policy.PutOrder{}, &policy.PutToken{}, &policy.RevokeToken{},
		&policy.PutLevel{}, &policy.PutMember{}, &policy.RemoveMember{}, &policy.MoveLeader{},
		&policy.PutQuarantinedRule{}, &policy.EndQuarantinedRule{}, &policy.RevokeSignIns{}, &policy.RevokeCertificate{}, &policy.NoteMailed{},
		&policy.NoteLinkDay{}, &policy.PutLinks{}, &policy.PutLinkPlan{}, &policy.PutLinkBlock{}, &policy.PutLetter{}, &policy.PutScrubberStatus{},
		&policy.PutException{}, &policy.PutMailedAlert{}, &policy.PutQualification{}, &policy.PutQualificationRun{},
		&policy.PutDetectionMode{}, &policy.PutLegacyConfidence{}, &policy.PutProviderRequest{},
	}
}

// TestEveryChangeRoundTripsThroughLog fills each type of change with random values, and checks that
// it is unchanged after encoding and decoding a log entry.
func TestEveryChangeRoundTripsThroughLog(t *testing.T) {
	p, err := NewPacker()
	if err != nil {
		t.Fatal(err)
	}
	r := rand.New(rand.NewPCG(1, 2))
	for _, kind := range changes() {
		for i := range 200 {
			v := reflect.New(reflect.TypeOf(kind).Elem())
			if i > 0 { // the first value stays as close to zero as is valid
				fill(t, v.Elem(), r)
			} else if d, ok := v.Interface().(*policy.PutDocument); ok {
				d.Document = &inventory.Customer{}
			} else if m, ok := v.Interface().(*policy.PutMitigation); ok {
				m.Mitigation = &record.Mitigation{}
			}
			ch, ok := v.Interface().(policy.Change)
			if !ok {
				t.Fatalf("%T does not implement policy.Change", v.Interface())
			}
			want := Item{By: operator, Reason: "because", RequestID: "id", Changes: []policy.Change{ch}}
			b, err := PackItem(want)
			if err != nil {
				t.Fatalf("PackItem with a %T: %v", ch, err)
			}
			data, err := p.Pack(7, time.Unix(1e9, 5), [][]byte{b})
			if err != nil {
				t.Fatal(err)
			}
			env, err := p.Unpack(data)
			if err != nil {
				t.Fatalf("Unpack of an entry with a %T: %v", ch, err)
			}
			got := env.Items[0]
			if env.Base != 7 || !env.At.Equal(time.Unix(1e9, 5)) || got.By != want.By || got.Reason != want.Reason || got.RequestID != want.RequestID {
				t.Fatalf("Unpack = %+v, want base 7, the packed time, and the principal, reason and request ID of %+v", env, want)
			}
			if diff := cmp.Diff(want.Changes, got.Changes, cmpNetip()); diff != "" {
				t.Fatalf("decoded %T (-want +got):\n%s", ch, diff)
			}
		}
	}
}

// TestEachDocumentFieldRoundTrips checks that each field of each kind of document survives encoding
// on its own.
func TestEachDocumentFieldRoundTrips(t *testing.T) {
	r := rand.New(rand.NewPCG(5, 6))
	for _, kind := range documents() {
		typ := reflect.TypeOf(kind).Elem()
		for i := range typ.NumField() {
			v := reflect.New(typ)
			fill(t, v.Elem().Field(i), r)
			want, _ := v.Interface().(inventory.Document)
			var c codec
			got := c.unpackDocument(c.packDocument(want))
			if diff := cmp.Diff(want, got, cmpNetip()); diff != "" || c.err != nil {
				t.Errorf("decoded %s.%s: error %v, want nil; document (-want +got):\n%s", typ.Name(), typ.Field(i).Name, c.err, diff)
			}
		}
	}
}

// TestUnpackDocumentRejectsUnknownOrCorruptData checks that an unknown kind, field or enum value,
// which a later version may write, yields ErrUnknownRecord, and that data that no version writes
// yields ErrCorrupt.
func TestUnpackDocumentRejectsUnknownOrCorruptData(t *testing.T) {
	// number and octets encode the protobuf field n as a varint and as a length-delimited value. A
	// document's field numbers are the positions in hashedFields of package policy.
	number := func(n protowire.Number, v uint64) []byte {
		return protowire.AppendVarint(protowire.AppendTag(nil, n, protowire.VarintType), v)
	}
	octets := func(n protowire.Number, v []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, n, protowire.BytesType), v)
	}
	for _, row := range []struct {
		name   string
		kind   raftv1.DocumentKind
		fields []byte
		want   error
	}{
		{"unknown kind", 99, nil, ErrUnknownRecord},
		{"no kind", 0, nil, ErrUnknownRecord},
		{"unknown field", raftv1.DocumentKind_DOCUMENT_KIND_DETECTOR, number(99, 1), ErrUnknownRecord},
		{"unknown field of a link", raftv1.DocumentKind_DOCUMENT_KIND_CUSTOMER, octets(5, number(99, 1)), ErrUnknownRecord},
		{"unknown kind of route", raftv1.DocumentKind_DOCUMENT_KIND_ROUTER, number(14, 99), ErrUnknownRecord},
		{"unknown link state", raftv1.DocumentKind_DOCUMENT_KIND_CUSTOMER, octets(5, octets(5, []byte("new"))), ErrUnknownRecord},
		{"unknown kind of block", raftv1.DocumentKind_DOCUMENT_KIND_PROTECTED_BLOCK, octets(2, []byte("new")), ErrUnknownRecord},
		{"unknown validation", raftv1.DocumentKind_DOCUMENT_KIND_ROUTER, octets(7, []byte("new")), ErrUnknownRecord},
		{"a number for a text", raftv1.DocumentKind_DOCUMENT_KIND_DETECTOR, number(1, 1), ErrCorrupt},
		{"a port of 17 bits", raftv1.DocumentKind_DOCUMENT_KIND_ROUTER, number(3, 1<<16), ErrCorrupt},
		{"a text that is not UTF-8", raftv1.DocumentKind_DOCUMENT_KIND_DETECTOR, octets(1, []byte("\xff")), ErrCorrupt},
		{"a text that is cut short", raftv1.DocumentKind_DOCUMENT_KIND_DETECTOR, octets(1, []byte("fnm"))[:4], ErrCorrupt},
		{"a prefix of 40 bits", raftv1.DocumentKind_DOCUMENT_KIND_CUSTOMER, octets(3, []byte{192, 0, 2, 0, 40}), ErrCorrupt},
	} {
		t.Run(row.name, func(t *testing.T) {
			var c codec
			d := c.unpackDocument(&raftv1.Document{Document: &raftv1.Document_Stored{Stored: &raftv1.StoredDocument{Kind: row.kind, Fields: row.fields}}})
			if !errors.Is(c.err, row.want) {
				t.Errorf("unpackDocument = %+v with error %v, want error %v", d, c.err, row.want)
			}
		})
	}
}

// TestEveryRecordRoundTripsThroughSnapshot fills each type of snapshot record with random values,
// and checks that it is unchanged after encoding and decoding.
func TestEveryRecordRoundTripsThroughSnapshot(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	records := []policy.Record{
		&policy.MetaRecord{}, &policy.RouteRecord{}, &policy.PutDocument{}, &policy.PutMitigation{}, &policy.PutAttack{},
		&policy.PutResult{}, &policy.PutFreeze{}, &policy.PutQuarantine{},
		&policy.AuditRecord{}, &policy.PutOrder{}, &policy.PutToken{}, &policy.PutMember{}, &policy.PutQuarantinedRule{}, &policy.RevokeSignIns{}, &policy.RevokeCertificate{},
		&policy.PutLinks{}, &policy.PutLinkPlan{}, &policy.PutLinkBlock{}, &policy.PutLetter{}, &policy.PutScrubberStatus{},
		&policy.PutException{}, &policy.PutMailedAlert{}, &policy.PutQualification{}, &policy.PutQualificationRun{},
		&policy.PutDetectionMode{}, &policy.PutLegacyConfidence{}, &policy.PutProviderRequest{},
	}
	for _, kind := range records {
		for range 100 {
			v := reflect.New(reflect.TypeOf(kind).Elem())
			fill(t, v.Elem(), r)
			want, _ := v.Interface().(policy.Record)
			var c codec
			b, err := proto.Marshal(c.packRecord(want))
			if err != nil || c.err != nil {
				t.Fatal(err, c.err)
			}
			var rec raftv1.Record
			if err := unmarshalStrict(b, &rec); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(want, c.unpackRecord(&rec), cmpNetip()); diff != "" || c.err != nil {
				t.Fatalf("decoded %T: error %v, want nil; record (-want +got):\n%s", want, c.err, diff)
			}
		}
	}
}

// TestCodecTablesCoverEveryProtobufEnumValue checks that each protobuf enum has as many values as
// the codec's table of the corresponding strings.
func TestCodecTablesCoverEveryProtobufEnumValue(t *testing.T) {
	for name, n := range map[string][2]int{
		"DocumentKind":  {len(raftv1.DocumentKind_name), len(DocumentKinds())},
		"LinkState":     {len(raftv1.LinkState_name), len(linkStates())},
		"BlockKind":     {len(raftv1.BlockKind_name), len(blockKinds())},
		"Validation":    {len(raftv1.Validation_name), len(validationModes())},
		"EndCause":      {len(raftv1.EndCause_name), len(endCauses())},
		"ExemptionKind": {len(raftv1.ExemptionKind_name), len(exemptionKinds())},
		"AskKind":       {len(raftv1.AskKind_name), len(approvalKinds())},
		"OrderKind":     {len(raftv1.OrderKind_name), len(pendingRequestKinds())},
		"OrderStatus":   {len(raftv1.OrderStatus_name), len(pendingRequestStatuses())},
	} {
		if n[0] != n[1] {
			t.Errorf("%s has %d protobuf values and %d strings, want the same number", name, n[0], n[1])
		}
	}
}

// TestPackerRejectsOversizedAndInvalidEntries checks that Unpack rejects a decompression bomb, that
// Pack explains the size limit of each cluster level, and that PackItem rejects invalid text and
// unknown values.
func TestPackerRejectsOversizedAndInvalidEntries(t *testing.T) {
	p, err := NewPacker()
	if err != nil {
		t.Fatal(err)
	}
	// A decompression bomb: a small body that expands to one byte more than the limit.
	bomb := p.enc.EncodeAll(make([]byte, maxBody+1), nil)
	b, err := proto.Marshal(&raftv1.Envelope{Type: 1, Level: 1, Compression: 2, Body: bomb})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.Unpack(b); !errors.Is(err, ErrTooLarge) {
		t.Errorf("Unpack of %d bytes that decompress to %d = %v, want ErrTooLarge", len(b), maxBody+1, err)
	}
	// Entries near the size limits. Random bytes do not compress, so they reach the limit on the
	// compressed size, whereas zeros reach the one on the uncompressed size.
	const way = "; apply some of the files first, without --prune: documents that are already applied do not count toward the limit"
	noise := make([]byte, MaxEntry+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(noise) // never fails
	for _, row := range []struct {
		name string
		item []byte
		text string // expected error, or empty if the entry fits
	}{
		{"compressed", noise, "the change needs 8.1 MiB compressed in the raft log, but the limit for one entry is 8 MiB" + way},
		{"uncompressed", make([]byte, maxBody), "the change needs 64.1 MiB uncompressed in the raft log, but the limit for one entry is 64 MiB" + way},
		{"compressed, just below the limit", noise[:MaxEntry-1<<10], ""},
	} {
		_, err := p.Pack(1, time.Unix(1, 0), [][]byte{row.item})
		text := ""
		if err != nil {
			text = err.Error()
		}
		if text != row.text || errors.Is(err, ErrTooLarge) != (row.text != "") {
			t.Errorf("%s: Pack error = %v, want %q", row.name, err, row.text)
		}
	}
	// Items with invalid UTF-8, a missing value or an unknown enum value.
	for _, bad := range []Item{
		{By: "operator/\xff"},
		{Changes: []policy.Change{nil}},
		{Changes: []policy.Change{&policy.PutDocument{}}},
		{Changes: []policy.Change{&policy.PutMitigation{Mitigation: &record.Mitigation{Phase: 9}}}},
		{Changes: []policy.Change{&policy.DeleteDocument{Ref: inventory.DocumentRef{Kind: "Nonsense"}}}},
		{Changes: []policy.Change{&policy.PutDocument{Document: &inventory.Router{Carries: 99}}}},
		{Changes: []policy.Change{&policy.PutDocument{Document: &inventory.Detector{Note: "\xff"}}}},
		{Changes: []policy.Change{&policy.PutDocument{Document: &inventory.Customer{Links: []inventory.Link{{State: "new"}}}}}},
		{Changes: []policy.Change{&policy.PutDocument{Document: &inventory.ProtectedBlock{Kind: "new"}}}},
		{Changes: []policy.Change{&policy.PutDocument{Document: &inventory.Router{Validation: "new"}}}},
	} {
		if _, err := PackItem(bad); err == nil {
			t.Errorf("PackItem(%+v) succeeded, want an error", bad)
		}
	}
}

// TestUnmarshalStrictRejectsUnknownFields adds an unknown field to each message of an item in turn,
// at every depth. An older node must stop at such an entry, because ignoring the field would make
// its state differ from that of newer nodes.
func TestUnmarshalStrictRejectsUnknownFields(t *testing.T) {
	var put policy.PutMitigation
	fill(t, reflect.ValueOf(&put).Elem(), rand.New(rand.NewPCG(9, 10)))
	plain, err := PackItem(Item{By: operator, Reason: "test", Changes: []policy.Change{&put}})
	if err != nil {
		t.Fatal(err)
	}
	if err := unmarshalStrict(plain, &raftv1.Item{}); err != nil {
		t.Fatalf("unmarshalStrict(unmodified item) = %v, want nil", err)
	}
	// A known field that occurs twice is valid protobuf, and the last value wins.
	twice := protowire.AppendString(protowire.AppendTag(bytes.Clone(plain), 1, protowire.BytesType), "operator/bob")
	var again raftv1.Item
	if err := unmarshalStrict(twice, &again); err != nil || again.GetBy() != "operator/bob" {
		t.Errorf("item with a known field twice: By = %q, error %v; want \"operator/bob\" and nil", again.GetBy(), err)
	}
	for _, field := range [][]byte{
		protowire.AppendVarint(protowire.AppendTag(nil, 500, protowire.VarintType), 1),
		protowire.AppendBytes(protowire.AppendTag(nil, 600, protowire.BytesType), nil),
	} {
		messages := 0
		// Round i adds the field to the i-th nested message. The first round also counts the
		// messages.
		for i := 0; i == 0 || i < messages; i++ {
			var it raftv1.Item
			if err := proto.Unmarshal(plain, &it); err != nil {
				t.Fatal(err)
			}
			messages = 0
			var name protoreflect.Name
			eachMessage(it.ProtoReflect(), func(m protoreflect.Message) {
				if messages == i {
					m.SetUnknown(field)
					name = m.Descriptor().Name()
				}
				messages++
			})
			b, err := proto.Marshal(&it)
			if err != nil {
				t.Fatal(err)
			}
			if err := unmarshalStrict(b, &raftv1.Item{}); !errors.Is(err, ErrUnknownRecord) {
				t.Errorf("message %d of %d (%s) with the unknown field % x: error = %v, want ErrUnknownRecord", i, messages, name, field, err)
			}
		}
		if messages < 10 {
			t.Fatalf("the item has only %d messages, want at least 10", messages)
		}
	}
}

// eachMessage calls f for m and the messages in it, in a fixed order.
func eachMessage(m protoreflect.Message, f func(protoreflect.Message)) {
	f(m)
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		fd := fields.Get(i)
		switch {
		case fd.Message() == nil || !m.Has(fd):
		case fd.IsList():
			for j := range m.Get(fd).List().Len() {
				eachMessage(m.Get(fd).List().Get(j).Message(), f)
			}
		default:
			eachMessage(m.Get(fd).Message(), f)
		}
	}
}

const operator record.Principal = "operator/alice"

// cmpNetip returns options that compare netip values with ==, and treat nil and empty slices and
// maps as equal.
func cmpNetip() cmp.Option {
	return cmp.Options{cmpopts.EquateComparable(netip.Addr{}, netip.Prefix{}), cmpopts.EquateEmpty()}
}
