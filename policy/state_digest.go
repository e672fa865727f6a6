package policy

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"time"

	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/table"
)

// digestVersion is the prefix of the hashed data of a State. It must change if the hashing scheme
// changes.
const digestVersion = "tidegate state 1\n"

// Digest returns a SHA-256 hash over all records, which nodes compare to verify that they hold the
// same State. It traverses the whole State.
//
// Two States have the same digest if they yield the same records. An empty list equals a nil list,
// and only the instant of a time counts. Zero fields are skipped, so that adding a field does not
// make old and new nodes disagree.
func (s *State) Digest() [32]byte { return s.DigestPaced(func() {}) }

// DigestPaced is like Digest, but calls the function pause after each hashed record, so that the
// caller can limit its CPU use.
func (s *State) DigestPaced(pause func()) [32]byte {
	h := sha256.New()
	buf := []byte(digestVersion)
	for r := range s.Records() {
		if a, ok := r.(*AuditRecord); ok && a != s.audit.last() {
			continue // The hash in the last audit record covers the earlier ones.
		}
		buf = append(buf, recordTag(r))
		buf = appendValue(buf, reflect.ValueOf(r).Elem())
		h.Write(buf)
		buf = buf[:0]
		pause()
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// recordTag returns the byte that identifies the type of r, or the kind of its document, in the
// digest. Tag values must never be reused.
func recordTag(r Record) byte { //nolint:gocyclo // a flat table with one case for each record
	switch r := r.(type) {
	case *MetaRecord:
		return 1
	case *RouteRecord:
		return 2
	case *PutMitigation:
		return 3
	case *PutAttack:
		return 4
	case *PutResult:
		return 5
	case *PutOrder:
		return 10
	case *PutFreeze:
		return 24
	case *PutQuarantine:
		return 25
	case *AuditRecord:
		return 32
	case *PutToken:
		return 80
	case *PutMember:
		return 100
	case *PutQuarantinedRule:
		return 140
	case *RevokeSignIns:
		return 150
	case *RevokeCertificate:
		return 151
	case *PutScrubberStatus:
		return 152
	case *PutException:
		return 153
	case *PutMailedAlert:
		return 170
	case *PutProviderRequest:
		return 171
	case *PutQualification:
		return 180
	case *PutQualificationRun:
		return 181
	case *PutDetectionMode:
		return 190
	case *PutLegacyConfidence:
		return 191
	case *PutLinks:
		return 160
	case *PutLinkPlan:
		return 161
	case *PutLinkBlock:
		return 162
	case *PutLetter:
		return 163
	case *PutDocument:
		return documentTag(r.Document)
	}
	return 0
}

// documentTag returns the byte that identifies the kind of d in the digest.
func documentTag(d inventory.Document) byte {
	switch d.(type) {
	case *inventory.Customer:
		return 16
	case *inventory.ProtectedBlock:
		return 17
	case *inventory.Router:
		return 18
	case *inventory.Policy:
		return 19
	case *inventory.Safeguards:
		return 20
	case *inventory.Detector:
		return 21
	case *inventory.Upstream:
		return 22
	case *inventory.Scrubber:
		return 23
	case *inventory.Profile:
		return 182
	case *inventory.Network:
		return 200
	}
	return 0
}

// appendValue appends an unambiguous encoding of v to b. For a struct, it encodes the name and
// value of each non-empty field, in the order given by hashedFields. That order must never change,
// because nodes of two versions must agree while a cluster is upgraded.
func appendValue(b []byte, v reflect.Value) []byte {
	switch v.Kind() {
	case reflect.Bool:
		if v.Bool() {
			return append(b, 1)
		}
		return append(b, 0)
	case reflect.Int, reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		return binary.AppendVarint(b, v.Int())
	case reflect.Uint, reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		return binary.AppendUvarint(b, v.Uint())
	case reflect.Float32, reflect.Float64:
		return binary.BigEndian.AppendUint64(b, math.Float64bits(v.Float()))
	case reflect.String:
		return table.AppendText(b, v.String())
	case reflect.Slice, reflect.Array:
		b = binary.AppendUvarint(b, uint64(v.Len()))
		for i := range v.Len() {
			b = appendValue(b, v.Index(i))
		}
		return b
	case reflect.Pointer, reflect.Interface:
		if v.IsNil() {
			return append(b, 0)
		}
		return appendValue(append(b, 1), v.Elem())
	case reflect.Struct:
		return appendStruct(b, v)
	default:
		// Other kinds have no fixed order or no meaning outside this process, so records must not
		// contain them.
		panic("cannot digest a value of type " + v.Type().String())
	}
}

func appendStruct(b []byte, v reflect.Value) []byte {
	if isScalarStruct(v) {
		switch x := v.Interface().(type) {
		case time.Time:
			return table.AppendTime(b, x)
		case fmt.Stringer: // an address or a prefix
			return table.AppendText(b, x.String())
		}
	}
	fields, ok := hashedFields[v.Type()]
	if !ok {
		panic("cannot digest a struct that is missing from hashedFields: " + v.Type().String())
	}
	for _, f := range fields {
		if v := v.Field(f.Index); !IsEmpty(v) {
			b = appendValue(table.AppendText(b, f.Name), v)
		}
	}
	return append(b, 0) // An empty field name marks the end of the struct.
}

// isScalarStruct reports whether v is a struct that is hashed as a single value: a time, an address
// or a prefix. Callers check this before they call v.Interface, which copies the struct.
func isScalarStruct(v reflect.Value) bool {
	switch v.Type() {
	case reflect.TypeFor[time.Time](), reflect.TypeFor[netip.Addr](), reflect.TypeFor[netip.Prefix]():
		return true
	}
	return false
}

// IsEmpty reports whether v is a zero value, an empty slice, or a struct whose exported fields are
// all empty.
func IsEmpty(v reflect.Value) bool {
	if v.Kind() == reflect.Slice {
		return v.Len() == 0
	}
	if v.Kind() != reflect.Struct {
		return v.IsZero()
	}
	if isScalarStruct(v) {
		t, isTime := v.Interface().(time.Time)
		return isTime && t.IsZero() || v.IsZero()
	}
	for i := range v.NumField() {
		if f := v.Field(i); f.CanInterface() && !IsEmpty(f) {
			return false
		}
	}
	return true
}
