package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/limit"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// GoesInParts reports whether a request has so many documents that Invoke splits it into several
// messages. Such a request takes seconds to process.
func GoesInParts(method string, req any) bool {
	m, ok := req.(proto.Message)
	if !ok || !isDocumentMethod(method) {
		return false
	}
	if r, ok := req.(interface{ GetDocuments() []*pb.Document }); ok {
		size := 0
		for _, d := range r.GetDocuments() {
			// Stop as soon as the limit is exceeded, because measuring all documents is slow.
			size += proto.Size(d)
			if size > PartSize {
				return true
			}
		}
	}
	return proto.Size(m) > PartSize
}

// Invoke performs a unary call on cc. It sends a plan or apply request that is larger than PartSize
// in parts.
func Invoke(ctx context.Context, cc grpc.ClientConnInterface, method string, req, resp any, opts ...grpc.CallOption) error {
	m, ok := req.(proto.Message)
	if !ok || !GoesInParts(method, req) {
		return cc.Invoke(ctx, method, req, resp, opts...)
	}
	if err := checkDocumentSizes(m.ProtoReflect()); err != nil {
		return err
	}
	client := pb.NewInventoryServiceClient(cc)
	var answer proto.Message
	var err error
	switch m := m.(type) {
	case *pb.PlanRequest:
		var r *pb.PlanPartsResponse
		stream, serr := client.PlanParts(ctx, opts...)
		r, err = sendInParts(stream, serr, m, func(part *pb.PlanRequest) *pb.PlanPartsRequest {
			return &pb.PlanPartsRequest{Part: part}
		})
		answer = r.GetResponse()
	case *pb.ApplyRequest:
		var r *pb.ApplyPartsResponse
		stream, serr := client.ApplyParts(ctx, opts...)
		r, err = sendInParts(stream, serr, m, func(part *pb.ApplyRequest) *pb.ApplyPartsRequest {
			return &pb.ApplyPartsRequest{Part: part}
		})
		answer = r.GetResponse()
	}
	if out, ok := resp.(proto.Message); ok && err == nil {
		mergePart(out.ProtoReflect(), answer.ProtoReflect())
	}
	return err
}

// checkDocumentSizes returns a status error if a document of the request is too large for one part.
func checkDocumentSizes(whole protoreflect.Message) error {
	v := &convert.Violations{}
	docs := whole.Get(whole.Descriptor().Fields().ByName("documents")).List()
	for i := range docs.Len() {
		if proto.Size(docs.Get(i).Message().Interface()) > limit.MaxMessage-PartSize {
			// The limit leaves room for the request's other fields, which go into the first part.
			v.Add(fmt.Sprintf("documents[%d]", i), fmt.Sprintf("the document is longer than %d MiB", (limit.MaxMessage-PartSize)>>20),
				"split it into several documents")
		}
	}
	if len(v.List) == 0 {
		return nil
	}
	st, _ := apierror.StatusOf(v.Err())
	return st.Err()
}

// sendInParts sends the request whole on stream as several messages, and returns the response. The
// argument err is the result of opening the stream; if it is not nil, sendInParts only returns it.
func sendInParts[M proto.Message, Part, Answer any](stream grpc.ClientStreamingClient[Part, Answer], err error, whole M, wrap func(M) *Part) (*Answer, error) {
	if err != nil {
		return nil, err
	}
	for part := range splitIntoParts(whole.ProtoReflect()) {
		if stream.Send(wrap(part.Interface().(M))) != nil { //nolint:errcheck // A part has the type of whole. CloseAndRecv returns the error.
			break
		}
	}
	return stream.CloseAndRecv()
}

// splitIntoParts yields the parts of a plan or apply request. The documents are spread over the
// parts, and the first part also holds all other fields.
func splitIntoParts(whole protoreflect.Message) iter.Seq[protoreflect.Message] {
	return func(yield func(protoreflect.Message) bool) {
		field := whole.Descriptor().Fields().ByName("documents")
		part, size := whole.New(), 0
		whole.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
			if f != field {
				part.Set(f, v)
			}
			return true
		})
		docs := whole.Get(field).List()
		for i := range docs.Len() {
			n := proto.Size(docs.Get(i).Message().Interface())
			if size > 0 && size+n > PartSize {
				if !yield(part) {
					return
				}
				part, size = whole.New(), 0
			}
			part.Mutable(field).List().Append(docs.Get(i))
			size += n
		}
		yield(part)
	}
}

// mergePart merges the message part into the message whole: it sets the singular fields and appends
// to the lists. The values are shared, not copied.
func mergePart(whole, part protoreflect.Message) {
	part.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if !f.IsList() {
			whole.Set(f, v)
			return true
		}
		list := whole.Mutable(f).List()
		for i := range v.List().Len() {
			list.Append(v.List().Get(i))
		}
		return true
	})
}

// PlanParts is like Plan, but receives the request in parts.
func (s *inventoryService) PlanParts(stream grpc.ClientStreamingServer[pb.PlanPartsRequest, pb.PlanPartsResponse]) error {
	resp, err := handleMultipartRequest(stream.Context(), s.Server, pb.InventoryService_Plan_FullMethodName, s.Plan, func() (*pb.PlanRequest, error) {
		part, err := stream.Recv()
		return part.GetPart(), err
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&pb.PlanPartsResponse{Response: resp})
}

// ApplyParts is like Apply, but receives the request in parts.
func (s *inventoryService) ApplyParts(stream grpc.ClientStreamingServer[pb.ApplyPartsRequest, pb.ApplyPartsResponse]) error {
	resp, err := handleMultipartRequest(stream.Context(), s.Server, pb.InventoryService_Apply_FullMethodName, s.Apply, func() (*pb.ApplyRequest, error) {
		part, err := stream.Recv()
		return part.GetPart(), err
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&pb.ApplyPartsResponse{Response: resp})
}

// handleMultipartRequest assembles a request from the parts that the function next returns. It then
// passes the request through UnaryInterceptor to the handler answer, as if it had arrived in one
// message. It acquires the method's large-request slot only after the last part has arrived, so
// that a slow sender does not block other principals.
func handleMultipartRequest[Req proto.Message, Resp any](
	ctx context.Context, s *Server, method string, answer func(context.Context, Req) (Resp, error), next func() (Req, error),
) (resp Resp, err error) {
	c, err := authenticatedCaller(ctx)
	if err != nil {
		return resp, err
	}
	done, err := s.acquirePrincipalSlot(ctx, c)
	if err != nil {
		return resp, err
	}
	defer done()
	most := limit.MaxPartsWeight
	if c.Role == auth.Admin {
		most = limit.MaxPartsWeightAdmin
	}
	req, err := assembleParts(withPartTimeouts(ctx, next), most)
	if err != nil {
		return resp, err
	}
	end, err := s.acquireMethodSlot(ctx, method)
	if err != nil {
		return resp, err
	}
	defer end()
	markCallDelegated(ctx) // The nested UnaryInterceptor call counts any refusal.
	out, err := s.UnaryInterceptor(ctx, req, &grpc.UnaryServerInfo{FullMethod: method}, func(ctx context.Context, _ any) (any, error) {
		return answer(ctx, req)
	})
	if err != nil {
		return resp, err
	}
	if long, ok := out.(*limit.ReservedResponse); ok {
		// Only one multipart request per method runs at a time, so its response needs no memory
		// reservation.
		long.Release()
		out = long.Message
	}
	return out.(Resp), nil //nolint:errcheck // The value came from answer, so it is a Resp.
}

// withPartTimeouts wraps the function next so that it fails if one part takes longer than
// MaxPartTime, or all parts together take longer than MaxPartsTime. It starts a goroutine, so ctx
// must end when the call ends.
func withPartTimeouts[Req any](ctx context.Context, next func() (Req, error)) func() (Req, error) {
	type part struct {
		req Req
		err error
	}
	parts := make(chan part)
	go func() {
		for {
			req, err := next()
			select {
			case parts <- part{req, err}:
			case <-ctx.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	all := time.After(limit.MaxPartsTime)
	return func() (req Req, err error) {
		select {
		case p := <-parts:
			return p.req, p.err
		case <-ctx.Done(): // The client has disconnected or the node is stopping.
			return req, ctx.Err()
		case <-time.After(limit.MaxPartTime):
			return req, status.Errorf(codes.DeadlineExceeded,
				"the next part of the request did not arrive within %s; nothing was changed", limit.MaxPartTime)
		case <-all:
			return req, status.Errorf(codes.DeadlineExceeded, "not all parts of the request arrived within %s; nothing was changed",
				limit.MaxPartsTime)
		}
	}
}

// assembleParts calls the function next until it returns io.EOF, and merges the parts into one
// request. It returns an error if they exceed a size limit, or if their estimated decoded size
// exceeds weightLimit bytes.
func assembleParts[Req proto.Message](next func() (Req, error), weightLimit int) (whole Req, err error) {
	whole = whole.ProtoReflect().New().Interface().(Req) //nolint:errcheck // New returns a message of the same type.
	size := newApplySize()
	for {
		part, err := next()
		if errors.Is(err, io.EOF) {
			return whole, nil
		}
		if err != nil {
			return whole, err
		}
		if err := size.addPart(part); err != nil {
			return whole, err
		}
		if err := size.checkLimits(weightLimit); err != nil {
			return whole, apierror.WithReason(codes.InvalidArgument, apierror.ReasonTooLarge, err.Error()).Err()
		}
		mergePart(whole.ProtoReflect(), part.ProtoReflect())
	}
}
