package detect

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"errors"
	"io"
	"net/netip"
	"os"
	"path/filepath"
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

// TestSavedBaselinesSurviveARollback checks that the file that Save writes can be decoded with the
// types of commit de3fddbd, reduced here to the fields that baselines need.
func TestSavedBaselinesSurviveARollback(t *testing.T) {
	w := newSimulation(t, "learn: 20s")
	w.play(30, host)
	file := filepath.Join(t.TempDir(), "baselines")
	if err := w.Save(file); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	framed, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	dec := gob.NewDecoder(framed)
	var head struct{ Version int }
	if err := dec.Decode(&head); err != nil || head.Version != 1 {
		t.Fatalf("decoding the header: version %d, error %v; want version 1", head.Version, err)
	}
	samples := 0
	for _, want := range w.zones {
		var got struct {
			Prefix   netip.Prefix
			Baseline struct{ Samples []struct{ Weight float32 } }
		}
		err := dec.Decode(&got)
		if err != nil || got.Prefix != want.prefix || len(got.Baseline.Samples) != len(want.baseline.Samples) {
			t.Fatalf("decoded zone %s with %d samples, error %v; want %s with %d", got.Prefix, len(got.Baseline.Samples), err, want.prefix, len(want.baseline.Samples))
		}
		samples += len(got.Baseline.Samples)
	}
	if err := dec.Decode(&savedZone{}); !errors.Is(err, io.EOF) || samples == 0 {
		t.Errorf("after the last zone: %d samples in total, error %v; want some samples and io.EOF", samples, err)
	}
}
