package detect

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"errors"
	"reflect"
	"slices"
	"testing"
)

// distinct returns a sample in which each saved field has a value of its own, also one that is added later.
func distinct(t *testing.T) sample {
	t.Helper()
	s := sample{Src: [16]byte{1, 15: 2}, Dst: [16]byte{3, 15: 4}}
	v := reflect.ValueOf(&s).Elem()
	for i := range v.NumField() {
		switch f := v.Field(i); {
		case !f.CanSet() || !f.IsZero():
		case f.CanUint():
			f.SetUint(0x01020300 + uint64(i))
		case f.CanFloat():
			f.SetFloat(0.1 + float64(i))
		case f.Kind() == reflect.Bool:
			f.SetBool(true)
		default:
			t.Fatalf("field %d has no test value", i)
		}
	}
	return s
}

func TestBaselinesOfBothVersionsAreReadWhole(t *testing.T) {
	zone := savedZone{Prefix: host, Baseline: pool{[]sample{distinct(t), {}, distinct(t)}, 60}}
	var first, second bytes.Buffer
	framed := gzip.NewWriter(&first)
	enc := gob.NewEncoder(framed)
	current := state{Version: stateVersion, zones: []savedZone{zone}}
	err := errors.Join(enc.Encode(state{Version: 1}), enc.Encode(zone), framed.Close(), current.write(&second))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range []*bytes.Buffer{&first, &second} {
		s, err := readState(file)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.zones[0].Baseline; got.Seconds != 60 || !slices.Equal(got.Samples, zone.Baseline.Samples) {
			t.Errorf("version %d: got %+v, want %+v", s.Version, got, zone.Baseline)
		}
	}
}
