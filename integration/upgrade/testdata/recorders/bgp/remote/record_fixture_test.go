package remote

import (
	"encoding/json"
	"errors"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/wanted"
)

// TestRecordFixture saves a speaker's status with every field set, as the speaker sends it and as
// JSON.
func TestRecordFixture(t *testing.T) {
	var status wanted.Status
	setEveryField(reflect.ValueOf(&status).Elem())
	sent, err := packStatus(&status)
	text, jsonErr := json.MarshalIndent(status, "", "  ")
	file := filepath.Join(os.Getenv("FIXTURES"), "status")
	if err := errors.Join(err, jsonErr, os.WriteFile(file+".gob", sent, 0o644), os.WriteFile(file+".json", text, 0o644)); err != nil {
		t.Fatal(err)
	}
}

func setEveryField(v reflect.Value) {
	address := netip.MustParseAddr("192.0.2.1")
	for _, known := range []any{true, address, netip.PrefixFrom(address, 32), time.Date(2027, 1, 2, 3, 4, 5, 6, time.UTC)} {
		if v.Type() == reflect.TypeOf(known) {
			v.Set(reflect.ValueOf(known))
			return
		}
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			setEveryField(v.Field(i))
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		setEveryField(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			setEveryField(v.Index(i))
		}
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		setEveryField(key)
		setEveryField(value)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.String:
		v.SetString("text")
	default:
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}
