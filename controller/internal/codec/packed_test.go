package codec

import (
	"bytes"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"testing"

	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// TestPrepackedDocumentsDecodeIdentically checks that the leader and the followers decode the same
// item whether or not its documents were encoded in advance. The advance encoding is used only if
// it matches the item's documents and cluster level.
func TestPrepackedDocumentsDecodeIdentically(t *testing.T) {
	s, err := policy.NewState().Apply(policy.Entry{Index: 1}, []policy.Change{&policy.PutLevel{Level: policy.LevelMax}})
	if err != nil {
		t.Fatal(err)
	}
	var docs []inventory.Document
	for i := range byte(40) {
		prefix := netip.PrefixFrom(netip.AddrFrom4([4]byte{10, i}), 16)
		docs = append(docs, &inventory.Customer{ID: inventory.CustomerID(fmt.Sprint("c", i)), Official: []netip.Prefix{prefix}})
	}
	changes := (&decide.ApplyRequest{Documents: docs}).Changes(s)
	order := []policy.Change{&policy.PutOrder{Order: record.PendingRequest{ID: 7, Kind: record.OrderApply, Documents: docs, By: operator, Note: "later", Status: record.OrderPending}}}
	// changes are the changes of the item, packed is the advance encoding that Pack is offered, and
	// used is whether Pack must use it.
	for _, row := range []struct {
		name    string
		changes []policy.Change
		packed  *PackedDocuments
		used    bool
	}{
		{"nothing", changes, nil, false},
		{"the first changes", changes, PackDocuments(s, changes), true},
		{"other changes", changes, PackDocuments(s, changes[1:]), false},
		{"an order", order, PackDocuments(s, order), true},
		{"an order with other documents", order, PackDocuments(s, []policy.Change{&policy.PutOrder{Order: record.PendingRequest{Documents: docs[1:]}}}), false},
		{"an order with prepacked changes", order, PackDocuments(s, changes), false},
	} {
		it := Item{By: operator, Reason: "test", RequestID: "r", Changes: append(slices.Clone(row.changes), &policy.PutLease{})}
		plain, err := PackItem(it)
		if err != nil {
			t.Fatal(err)
		}
		want, err := readItem(plain)
		if err != nil {
			t.Fatal(err)
		}
		raw, read, err := row.packed.Pack(it)
		if err != nil {
			t.Fatal(err)
		}
		for who, read := range map[string]func() (Item, error){"the leader": read, "a follower": func() (Item, error) { return readItem(raw) }} {
			got, err := read()
			if !reflect.DeepEqual(got.Changes, want.Changes) || got.By != want.By || got.Reason != want.Reason || got.RequestID != want.RequestID || !bytes.Equal(got.Raw, raw) || err != nil {
				t.Errorf("%s: %s decodes %+v, %v; want %+v, nil", row.name, who, got, err, want)
			}
		}
		if row.packed != nil {
			clear(row.packed.raw) // if Pack uses these bytes, its output now changes
			again, _, err := row.packed.Pack(it)
			if used := err != nil || !bytes.Equal(again, raw); used != row.used {
				t.Errorf("%s: prepacked documents used = %v, want %v", row.name, used, row.used)
			}
		}
	}
}
