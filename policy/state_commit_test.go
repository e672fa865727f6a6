package policy

import (
	"reflect"
	"testing"

	"github.com/tidegate/tidegate/policy/table"
)

// TestCommitCoversEveryTable catches a table that is missing from State.commit. The next entry would
// modify such a table in place, and with it a State that has been published.
func TestCommitCoversEveryTable(t *testing.T) {
	t.Parallel()
	s := NewState()
	owners := map[string]reflect.Value{}
	var own func(path string, v reflect.Value)
	own = func(path string, v reflect.Value) {
		if v.Kind() != reflect.Struct {
			return
		}
		if owner := v.FieldByName("owner"); owner.IsValid() && owner.Type() == reflect.TypeFor[*table.Stamp]() {
			reflect.NewAt(owner.Type(), owner.Addr().UnsafePointer()).Elem().Set(reflect.ValueOf(new(table.Stamp)))
			owners[path] = owner
			return
		}
		for field, value := range v.Fields() {
			own(path+"."+field.Name, value)
		}
	}
	own("State", reflect.ValueOf(s).Elem())
	if _, ok := owners["State.mitigations"]; !ok {
		t.Fatal("the table of mitigations was not found")
	}
	delete(owners, "State.inv.builtInProfiles") // It never changes.
	s.commit()
	for path, owner := range owners {
		if !owner.IsNil() {
			t.Errorf("commit leaves %s uncommitted", path)
		}
	}
}
