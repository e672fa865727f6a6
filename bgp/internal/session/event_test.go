package session

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/bgp/flowspec"
)

// TestNotificationIsClassifiedByCodeAndSubcode checks how a NOTIFICATION is classified by its code,
// subcode and data. Only a message header error or an UPDATE error makes rules suspects.
func TestNotificationIsClassifiedByCodeAndSubcode(t *testing.T) {
	type meaning struct {
		Complains, OverLimit, ByOperator bool
		Family                           flowspec.Family
		Most                             int
	}
	rows := []struct {
		name          string
		code, subcode byte
		data          []byte
		want          meaning
	}{
		{"message header", 1, 2, nil, meaning{Complains: true}},
		{"OPEN", 2, 2, nil, meaning{}},
		{"UPDATE", 3, 10, nil, meaning{Complains: true}},
		{"hold timer", 4, 0, nil, meaning{}},
		{"state machine", 5, 3, nil, meaning{}},
		{"limit without its bound", 6, 1, nil, meaning{OverLimit: true}},
		// The data of a max-prefix Cease is the AFI, the SAFI and a four-octet limit (RFC 4486).
		{"limit with its bound", 6, 1, []byte{0, 2, 133, 0, 0, 1, 44}, meaning{OverLimit: true, Family: flowspec.IPv6, Most: 300}},
		{"limit of an unsupported family", 6, 1, []byte{0, 25, 70, 0, 0, 1, 44}, meaning{OverLimit: true}},
		{"limit in a hard reset", 6, 9, []byte{6, 1, 0, 1, 133, 0, 0, 0, 7}, meaning{OverLimit: true, Family: flowspec.IPv4, Most: 7}},
		{"administrative shutdown", 6, 2, []byte("\x04late"), meaning{ByOperator: true}},
		{"neighbour removed", 6, 3, nil, meaning{ByOperator: true}},
		{"administrative reset", 6, 4, nil, meaning{ByOperator: true}},
		{"connection rejected", 6, 5, nil, meaning{}},
		{"configuration changed", 6, 6, nil, meaning{ByOperator: true}},
		{"collision", 6, 7, nil, meaning{}},
		{"out of resources", 6, 8, nil, meaning{}},
		{"hard reset without a reason", 6, 9, nil, meaning{}},
		{"route refresh", 7, 1, nil, meaning{}},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			n := parseNotification(append([]byte{row.code, row.subcode}, row.data...))
			got := meaning{Complains: n.RejectsMessage(), OverLimit: n.IsMaxPrefix(), ByOperator: n.IsAdministrative()}
			if f, most, known := n.PrefixLimit(); known {
				got.Family, got.Most = f, most
			}
			if diff := cmp.Diff(row.want, got); diff != "" {
				t.Errorf("classification (-want +got):\n%s", diff)
			}
		})
	}
	if n := parseNotification([]byte{3}); n != nil || n.RejectsMessage() || n.IsMaxPrefix() {
		t.Errorf("parseNotification(one octet) = %+v, want nil, which is neither a rejection nor a max-prefix Cease", n)
	}
}
