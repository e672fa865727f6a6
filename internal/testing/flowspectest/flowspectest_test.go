package flowspectest_test

import (
	"testing"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/testing/flowspectest"
)

// TestRandomMatchesAreValidAndCoverAllForms checks that Match and SafeMatch generate valid matches,
// and that Match covers every component type and operator, IPv6 offsets and long NLRIs.
func TestRandomMatchesAreValidAndCoverAllForms(t *testing.T) {
	r := flowspectest.New(1)
	types := map[flowspec.Family]map[flowspec.ComponentType]int{flowspec.IPv4: {}, flowspec.IPv6: {}}
	operators := map[flowspec.ComponentType]map[flowspec.OpFlags]bool{}
	offsets, long := 0, 0
	for range 5000 {
		m := flowspectest.Match(r)
		if err := m.Validate(); err != nil {
			t.Fatalf("Match generated the invalid match %s: %v", m, err)
		}
		if wire, err := flowspec.AppendNLRI(nil, m); err != nil {
			t.Fatalf("AppendNLRI(%s): %v", m, err)
		} else if wire[0] >= 0xf0 {
			long++
		}
		for _, c := range m.Components {
			types[m.Family][c.Type]++
			if c.Offset > 0 {
				offsets++
			}
			for _, op := range c.Ops {
				if operators[c.Type] == nil {
					operators[c.Type] = map[flowspec.OpFlags]bool{}
				}
				operators[c.Type][op.Flags] = true
			}
		}
		if err := flowspec.CheckSafe(flowspectest.SafeMatch(r)); err != nil {
			t.Fatal(err)
		}
	}
	if len(types[flowspec.IPv4]) != 12 || len(types[flowspec.IPv6]) != 13 || offsets == 0 || long == 0 {
		t.Errorf("got component types %v, %d offsets and %d long NLRIs; want 12 IPv4 types, 13 IPv6 types, and at least one offset and long NLRI", types, offsets, long)
	}
	for _, f := range flowspectest.Fields(flowspec.IPv6) {
		// A numeric operator has four flag bits (and, lt, gt, eq), and a bitmask operator has
		// three.
		want := 16
		if f.Bitmask {
			want = 8
		}
		if n := len(operators[f.Type]); n != want {
			t.Errorf("%s: got %d distinct operators, want %d", f.Type, n, want)
		}
	}
}

// TestFieldMaxAgreesWithFlowspec checks that flowspec.NewMatch accepts each Field's Max and rejects
// the next higher value.
func TestFieldMaxAgreesWithFlowspec(t *testing.T) {
	for _, family := range []flowspec.Family{flowspec.IPv4, flowspec.IPv6} {
		for _, f := range flowspectest.Fields(family) {
			with := func(v uint64) error {
				_, err := flowspec.NewMatch(family, flowspec.Component{Type: f.Type, Ops: []flowspec.Op{{Flags: flowspec.EQ, Value: v}}})
				return err
			}
			if f.Bitmask {
				with = func(v uint64) error {
					_, err := flowspec.NewMatch(family, flowspec.Component{Type: f.Type, Ops: []flowspec.Op{{Value: v}}})
					return err
				}
			}
			if err := with(f.Max); err != nil {
				t.Errorf("%s %s: NewMatch with the maximum value = %v, want no error", family, f.Type, err)
			}
			if with(f.Max+1) == nil {
				t.Errorf("%s %s: NewMatch with value %d succeeded, want an error", family, f.Type, f.Max+1)
			}
		}
	}
}

// TestRandomActionsCoverAllTypes checks that Action generates every action type and route target
// form.
func TestRandomActionsCoverAllTypes(t *testing.T) {
	r := flowspectest.New(2)
	types := map[flowspec.ActionType]bool{}
	forms := map[flowspec.RTForm]bool{}
	for i := range flowspectest.Forms {
		for range 50 {
			a := flowspectest.Action(r, i)
			types[a.Type] = true
			forms[a.Target.Form] = true
		}
	}
	if len(types) != 6 || len(forms) != 5 { // forms includes 0, for actions without a target
		t.Errorf("got action types %v and route target forms %v, want 6 types and 5 forms", types, forms)
	}
}
