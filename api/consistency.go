package api

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
)

// linearizable is the value of the auth.Consistency header that makes a call see every write
// acknowledged before it. Without the header, a node serves reads from its local state, and reports
// the index and age of that state.
const linearizable = "linearizable"

// wantsLinearizable reports whether the call in ctx requests linearizable consistency. It returns
// an error if the consistency header has any other value.
func wantsLinearizable(ctx context.Context) (bool, error) {
	switch want := metadata.ValueFromIncomingContext(ctx, auth.Consistency); {
	case len(want) == 0:
		return false, nil
	case len(want) == 1 && want[0] == linearizable:
		return true, nil
	}
	v := &convert.Violations{}
	v.Add(auth.Consistency, "it is not a valid consistency level", "write "+linearizable+", or omit it")
	return false, v.Err()
}

// withConsistency wraps next so that a linearizable call of any method is served by a leader that
// has just confirmed its leadership. A follower forwards the call. A partitioned leader returns an
// error, because the other nodes may have committed writes in the meantime.
func (s *Server) withConsistency(method string, next grpc.UnaryHandler) grpc.UnaryHandler {
	return func(ctx context.Context, req any) (any, error) {
		asked, err := wantsLinearizable(ctx)
		if err != nil {
			return nil, err
		}
		if !asked {
			return next(ctx, req)
		}
		var follower *controller.NotLeaderError
		if err = s.ctrl.Barrier(ctx); err == nil {
			return next(ctx, req)
		} else if !errors.As(err, &follower) {
			return nil, err
		}
		out, err := newResponseFor(method)
		if err != nil {
			return nil, err
		}
		if err := s.forwardToLeader(ctx, follower, method, req, out); err != nil {
			return nil, err
		}
		return out, nil
	}
}

// newResponseFor returns an empty response message for a full gRPC method name.
func newResponseFor(method string) (proto.Message, error) {
	service, name, err := splitMethod(method)
	if err != nil {
		return nil, err
	}
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(service)
	if err != nil {
		return nil, fmt.Errorf("cannot find the service of %q: %w", method, err)
	}
	sd, ok := d.(protoreflect.ServiceDescriptor)
	if !ok || sd.Methods().ByName(name) == nil {
		return nil, fmt.Errorf("cannot find the method %q", method)
	}
	t, err := protoregistry.GlobalTypes.FindMessageByName(sd.Methods().ByName(name).Output().FullName())
	if err != nil {
		return nil, fmt.Errorf("cannot create a response message for %q: %w", method, err)
	}
	return t.New().Interface(), nil
}

func splitMethod(method string) (service protoreflect.FullName, name protoreflect.Name, err error) {
	full := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", "."))
	if !full.IsValid() {
		return "", "", fmt.Errorf("invalid method name %q", method)
	}
	return full.Parent(), full.Name(), nil
}
