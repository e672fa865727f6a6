package api

import (
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidegate/tidegate/internal/line/congestion"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestEveryCustomerFilterIsResolved fails for a new request with a customer field that
// customerFields does not list.
func TestEveryCustomerFilterIsResolved(t *testing.T) {
	protoregistry.GlobalFiles.RangeFilesByPackage("tidegate.v1", func(file protoreflect.FileDescriptor) bool {
		for i := range file.Services().Len() {
			methods := file.Services().Get(i).Methods()
			for j := range methods.Len() {
				input := methods.Get(j).Input()
				kind, err := protoregistry.GlobalTypes.FindMessageByName(input.FullName())
				if err != nil {
					t.Fatal(err)
				}
				req := kind.New()
				if list := input.Fields().ByName("customers"); list != nil && list.Kind() == protoreflect.StringKind {
					req.Mutable(list).List().Append(protoreflect.ValueOfString("a"))
				} else if input.Fields().ByName("customer") == nil {
					continue
				}
				// Collectors poll with the IDs from their inventory.
				if len(customerFields(req.Interface())) != 1 && input.Name() != "PollProbesRequest" {
					t.Errorf("customerFields(%s) returns no field, want one", input.Name())
				}
			}
		}
		return true
	})
}

func TestFullLineConfirmsProbeLoss(t *testing.T) {
	for lossy, want := range map[bool]congestion.State{false: congestion.Unknown, true: congestion.Congested} {
		l := lineStatus{assessment: &pb.Line{State: string(congestion.Unknown), Unknown: "why"}, lossy: lossy}
		l.confirmProbeLoss()
		if l.assessment.GetState() != string(want) || (l.assessment.GetUnknown() == "") != lossy {
			t.Errorf("with lossy = %t: line = %v, want the state %s", lossy, l.assessment, want)
		}
	}
}
