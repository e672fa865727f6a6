package history

import (
	"bytes"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/internal/incident"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestRecordFixture saves one incident with every field set, what the history returns for it, and
// the history's part of a backup.
func TestRecordFixture(t *testing.T) {
	dir := filepath.Join(os.Getenv("FIXTURES"), "n1")
	must(t, os.MkdirAll(dir, 0o755))
	h := openHistory(t, dir, today)
	one := endedIncident(1, time.Hour)
	setEveryField(one.ProtoReflect())
	must(t, h.storeEntries([]*pb.HistoryEntry{incident.NewHistoryEntry(one)}))
	answers, err := protojson.Marshal(&pb.ListIncidentsResponse{Incidents: allIncidents(h)})
	must(t, err)
	var export bytes.Buffer
	must(t, h.Export(&export, math.MaxInt))
	must(t, os.WriteFile(filepath.Join(dir, "answers.json"), answers, 0o644))
	must(t, os.WriteFile(filepath.Join(dir, "export"), export.Bytes(), 0o644))
}

// setEveryField gives each unset field of m and of its nested messages a value.
func setEveryField(m protoreflect.Message) {
	switch known := m.Interface().(type) {
	case *timestamppb.Timestamp:
		if known.Seconds == 0 {
			known.Seconds = today.Add(-time.Hour).Unix()
		}
		return
	case *durationpb.Duration:
		known.Seconds, known.Nanos = 1, 2
		return
	}
	for i := range m.Descriptor().Fields().Len() {
		f := m.Descriptor().Fields().Get(i)
		switch {
		case f.IsList() && f.Message() != nil:
			list := m.Mutable(f).List()
			if list.Len() == 0 {
				list.AppendMutable()
			}
			setEveryField(list.Get(0).Message())
		case f.Message() != nil:
			setEveryField(m.Mutable(f).Message())
		case m.Has(f):
		case f.IsList():
			list := m.Mutable(f).List()
			list.Append(valueFor(f, list.NewElement()))
		default:
			m.Set(f, valueFor(f, m.Get(f)))
		}
	}
}

// valueFor returns the name or the number of a field as a value with the type of zero.
func valueFor(f protoreflect.FieldDescriptor, zero protoreflect.Value) protoreflect.Value {
	n := f.Number()
	for _, v := range []any{
		true, string(f.Name()), []byte(f.Name()), protoreflect.EnumNumber(1),
		int32(n), int64(n), uint32(n), uint64(n), float32(n), float64(n),
	} {
		if reflect.TypeOf(v) == reflect.TypeOf(zero.Interface()) {
			return protoreflect.ValueOf(v)
		}
	}
	panic(f.FullName())
}
