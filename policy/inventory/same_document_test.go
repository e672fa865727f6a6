package inventory

import (
	"net/netip"
	"reflect"
	"slices"
	"testing"
	"time"
)

// TestSameDocumentComparesEveryField checks that SameDocument notices a change to any field, for
// several kinds of document. If it ignored a field, an apply request that changes only that field
// would have no effect.
func TestSameDocumentComparesEveryField(t *testing.T) {
	for _, empty := range []func() Document{
		func() Document { return new(Customer) }, func() Document { return new(ProtectedBlock) }, func() Document { return new(Router) },
		func() Document { return new(Policy) }, func() Document { return new(Safeguards) }, func() Document { return new(Detector) },
		func() Document { return new(Upstream) },
	} {
		typ := reflect.TypeOf(empty()).Elem()
		if !SameDocument(empty(), empty()) {
			t.Errorf("SameDocument of two empty %s = false, want true", typ)
		}
		for i := range typ.NumField() {
			changed := empty()
			alter(t, reflect.ValueOf(changed).Elem().Field(i))
			if SameDocument(empty(), changed) || SameDocument(changed, empty()) {
				t.Errorf("%s: SameDocument after changing %s = true, want false", typ, typ.Field(i).Name)
			}
		}
		for _, other := range []Document{new(Customer), new(ProtectedBlock), new(Router), new(Policy), new(Safeguards), new(Detector), new(Upstream)} {
			if reflect.TypeOf(other).Elem() != typ && SameDocument(empty(), other) {
				t.Errorf("SameDocument(%s, %T) = true, want false", typ, other)
			}
		}
	}
}

// alter sets v to a non-zero value.
func alter(t *testing.T, v reflect.Value) {
	t.Helper()
	switch v.Kind() {
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(int64(time.Second))
	case reflect.Uint8, reflect.Uint16, reflect.Uint32:
		v.SetUint(7)
	case reflect.Float64:
		v.SetFloat(1.5)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[netip.Addr]() {
			v.Set(reflect.ValueOf(netip.IPv6Loopback()))
			return
		}
		alter(t, v.Field(0))
	default:
		t.Fatalf("alter does not support the kind %s", v.Kind())
	}
}

// TestSameDocumentComparesManyLinksQuickly checks that comparing two customers with 20,000 links
// takes at most 10 times as long as comparing their link slices directly. Attack signals wait while
// the leader compares the documents of an apply request, and plain reflection takes about 240 times
// as long.
func TestSameDocumentComparesManyLinksQuickly(t *testing.T) {
	links := make([]Link, 20_000)
	for i := range links {
		links[i] = Link{Prefix: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 31), PE: "pe1", Interface: "xe-0/0/1", State: LinkInUse}
	}
	a, b := &Customer{Links: links}, &Customer{Links: slices.Clone(links)}
	quickest := func(same func() bool) time.Duration {
		best := time.Hour
		for range 20 {
			began := time.Now()
			if !same() {
				t.Fatal("equal links compare as different, want equal")
			}
			best = min(best, time.Since(began))
		}
		return best
	}
	list := quickest(func() bool { return slices.Equal(a.Links, b.Links) })
	if all := quickest(func() bool { return SameDocument(a, b) }); all > 10*list {
		t.Errorf("SameDocument took %s, want at most 10 times the %s of slices.Equal", all, list)
	}
}
