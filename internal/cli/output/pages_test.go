package output

import (
	"fmt"
	"iter"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestPagedListsPrintLikeSingleResponse checks that a list that arrives in two pages is printed
// exactly like the same list in one response, in every format.
func TestPagedListsPrintLikeSingleResponse(t *testing.T) {
	node := &pb.ReadInfo{Index: 7, Node: "n1"}
	// Each of the next two functions returns a page with the entries from first up to, but
	// excluding, to. The argument next is the token of the next page.
	documents := func(first, to int, next string) *pb.ListDocumentsResponse {
		r := &pb.ListDocumentsResponse{Read: node, NextPageToken: next}
		for i := first; i < to; i++ {
			r.Documents = append(r.Documents, &pb.Document{Document: &pb.Document_Customer{Customer: &pb.Customer{Id: fmt.Sprint("uni-", i), Official: []string{"203.0.113.0/24"}}}})
		}
		return r
	}
	mitigations := func(first, to int, next string) *pb.ListResponse {
		r := &pb.ListResponse{Read: node, Total: 9, NextPageToken: next}
		for i := first; i < to; i++ {
			r.Mitigations = append(r.Mitigations, &pb.Mitigation{Id: fmt.Sprint("M", 9-i), Customer: "uni-a", Targets: []string{"203.0.113.1/32"}, Phase: "active"})
		}
		return r
	}
	for _, f := range []Format{Table, JSON, YAML} {
		for _, n := range []int{0, 5} {
			half := min(n, 2)
			for name, show := range map[string][2]func(*Printer) error{
				"documents":   wholeAndPaged((*Printer).DocumentPages, documents(0, n, ""), documents(0, half, "next"), documents(half, n, "")),
				"customers":   wholeAndPaged((*Printer).Customers, documents(0, n, ""), documents(0, half, "next"), documents(half, n, "")),
				"mitigations": wholeAndPaged((*Printer).Mitigations, mitigations(0, n, ""), mitigations(0, half, "next"), mitigations(half, n, "")),
			} {
				var one, two strings.Builder
				if err := show[0](&Printer{W: &one, Format: f}); err != nil {
					t.Fatal(err)
				}
				err := show[1](&Printer{W: &two, Format: f})
				if diff := cmp.Diff(one.String(), two.String()); diff != "" || err != nil {
					t.Errorf("%d %s as %s: %v (-whole +pages):\n%s", n, name, f, err, diff)
				}
			}
		}
	}
}

// wholeAndPaged returns two functions that call show: the first with the single response all, and
// the second with the pages one and two.
func wholeAndPaged[M any](show func(*Printer, iter.Seq2[M, error]) error, all, one, two M) [2]func(*Printer) error {
	return [2]func(*Printer) error{
		func(p *Printer) error { return show(p, singlePage(all)) },
		func(p *Printer) error {
			return show(p, func(yield func(M, error) bool) { _ = yield(one, nil) && yield(two, nil) })
		},
	}
}

// TestListJSONMatchesMessageJSON checks that the JSON of a list that is printed page by page equals
// the JSON of the response message.
func TestListJSONMatchesMessageJSON(t *testing.T) {
	r := &pb.ListResponse{Mitigations: []*pb.Mitigation{{Id: "M1"}, {Id: "M2"}}, Read: &pb.ReadInfo{Node: "n1"}, Total: 2}
	var want, got strings.Builder
	if _, err := (&Printer{W: &want, Format: JSON}).printIfStructured(r); err != nil {
		t.Fatal(err)
	}
	if err := (&Printer{W: &got, Format: JSON}).Mitigations(singlePage(r)); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want.String(), got.String()); diff != "" {
		t.Errorf("JSON (-message +list):\n%s", diff)
	}
}
