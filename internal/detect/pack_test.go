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

// distinctSample returns a sample in which every saved field has a different value. It uses
// reflection, so it also covers fields that are added later.
func distinctSample(t *testing.T) sample {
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
			t.Fatalf("no test value for field %s of type %s; add a case for that type", v.Type().Field(i).Name, f.Type())
		}
	}
	return s
}

// TestReadStateKeepsSampleFieldsInBothVersions checks that every saved field of a sample is read
// back unchanged from both formats of the state file.
func TestReadStateKeepsSampleFieldsInBothVersions(t *testing.T) {
	zone := savedZone{Prefix: host, Baseline: sampleWindow{[]sample{distinctSample(t), {}, distinctSample(t)}, 60}}
	// The first file is in version 1 of the format, and is encoded by hand. The second is written
	// in the current version.
	var first, second bytes.Buffer
	framed := gzip.NewWriter(&first)
	enc := gob.NewEncoder(framed)
	current := savedState{Version: stateVersion, zones: []savedZone{zone}}
	err := errors.Join(enc.Encode(savedState{Version: 1}), enc.Encode(zone), framed.Close(), current.write(&second))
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
