package selection

import (
	"net/netip"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/inventory"
)

// TestEveryConditionVariableHasTypedValue checks that ConditionValues supplies a value of the
// declared type for every condition variable.
func TestEveryConditionVariableHasTypedValue(t *testing.T) {
	sig := &attack.Signal{Source: "a", Targets: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/32")}}
	value := ConditionValues(policy.NewState(), &ReportedAttack{Signal: sig}, &inventory.Customer{ID: "c"})
	literal := map[string]string{"string": `""`, "int": "0", "double": "0.5", "bool": "true", "list(string)": `["x"]`, "list(int)": "[1]"}
	for _, v := range inventory.ConditionVariables() {
		t.Run(v.Name, func(t *testing.T) {
			c, err := inventory.CompileCondition(v.Name + " == " + literal[v.Type])
			if err != nil {
				t.Fatal(err)
			}
			if _, err := c.Holds(value); err != nil {
				t.Error(err)
			}
		})
	}
}
