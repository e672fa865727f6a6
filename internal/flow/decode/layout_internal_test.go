package decode

import (
	"math/rand/v2"
	"reflect"
	"testing"
)

// TestFixedLayoutReadsLikeRecord compares fixedLayout.read with record.read for random templates,
// which repeat slots and have fields of any length. Half of the octets are zero, so that a later
// field must often fill a slot.
func TestFixedLayoutReadsLikeRecord(t *testing.T) {
	const templates, records = 2000, 3
	random := rand.New(rand.NewPCG(1, 2))
	slots := []slot{slotIgnored, slotProtocol, slotBytes, slotRate, slotSource, slotDestination, slotTime, slotFrame, slotName}
	lengths := []uint16{1, 1, 2, 3, 4, 4, 8, 9, 16}
	for range templates {
		one := template{fixedLength: true}
		for range 1 + random.IntN(12) {
			f := field{
				element: uint16(flowStartSeconds + random.IntN(4)),
				length:  lengths[random.IntN(len(lengths))],
				slot:    slots[random.IntN(len(slots))],
			}
			one.fields = append(one.fields, f)
			one.present |= 1 << f.slot
			one.minRecordSize += int(f.length)
		}
		b := make([]byte, records*one.minRecordSize+loadSize)
		for i := range b {
			b[i] = byte(random.IntN(2) * random.IntN(256))
		}
		var layout fixedLayout
		layout.prepare(&one)
		got := record{present: one.present}
		for range records {
			var want record
			wantRest, _ := want.read(&one, b)
			want.values[slotIgnored] = 0 // Nothing reads this slot.
			b = layout.read(&got, b)
			if len(b) != len(wantRest) || !reflect.DeepEqual(got, want) {
				t.Fatalf("fields %v: got %+v and %d more octets, want %+v and %d", one.fields, got, len(b), want, len(wantRest))
			}
		}
	}
}
