package auth_test

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestEveryWriteIsForwarded catches a new write whose declaration would make it fail on followers.
func TestEveryWriteIsForwarded(t *testing.T) {
	writes := 0
	for name, declared := range auth.Table() {
		if !strings.HasPrefix(name, "/tidegate.") {
			continue
		}
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name[1:], "/", ".")))
		if err != nil {
			t.Fatalf("cannot find %s: %v", name, err)
		}
		if d.(protoreflect.MethodDescriptor).Input().Fields().ByName("request_id") == nil {
			continue
		}
		writes++
		if declared.Forward == auth.ForwardNever {
			t.Errorf("%s has a request ID, but is declared with ForwardNever", name)
		}
	}
	if writes == 0 {
		t.Error("found no method with a request ID")
	}
}

func TestListOfIncidentsCountsAsList(t *testing.T) {
	if method := pb.IncidentService_ListIncidents_FullMethodName; !auth.Table()[method].List {
		t.Errorf("List of %s = false, want true", method)
	}
}
