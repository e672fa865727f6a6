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

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// The documents of a large network do not fit into one message. PlanParts and ApplyParts take a request in parts, and then go the way
// of Plan and Apply.
const (
	// PartSize is up to how many octets a request of ours goes in one message, and how many a part has, but for a longer document.
	PartSize = 512 << 10
	// MaxParts bounds all parts of a request, in octets: what one entry of the log may take.
	MaxParts = 64 << 20
	// maxPartsWeight bounds the memory that they take once they are decoded; that of administrators is ten times the largest network
	// that tidegate is made for, that of all others is twice.
	maxPartsWeight, maxPartsWeightAdmin = 80 << 20, 400 << 20
	// maxPartTime is how long a caller may take to send a part, and how long its request may wait for another one's to be done.
	maxPartTime = 30 * time.Second
	// maxPartsTime is how long it may take to send all of them.
	maxPartsTime = 10 * time.Minute
	// PartsTimeout is how long callers wait for the answer, unless they are told otherwise.
	PartsTimeout = time.Minute
)

// GoesInParts reports whether a request has so many documents that Invoke sends it in parts. Its answer takes seconds.
func GoesInParts(method string, req any) bool {
	m, ok := req.(proto.Message)
	if !ok || !takesDocuments(method) {
		return false
	}
	if r, ok := req.(interface{ GetDocuments() []*pb.Document }); ok {
		size := 0
		for _, d := range r.GetDocuments() { // the first ones tell, and to measure all takes long
			if size += proto.Size(d); size > PartSize {
				return true
			}
		}
	}
	return proto.Size(m) > PartSize
}

// Invoke makes a call to a node. A plan or an apply with more documents than belong into one message goes in parts, if the node
// takes them: older ones do not.
func Invoke(ctx context.Context, cc grpc.ClientConnInterface, method string, req, resp any, opts ...grpc.CallOption) error {
	m, ok := req.(proto.Message)
	if !ok || !GoesInParts(method, req) {
		return cc.Invoke(ctx, method, req, resp, opts...)
	}
	if err := documentsFit(m.ProtoReflect()); err != nil {
		return err
	}
	client := pb.NewInventoryServiceClient(cc)
	var answer proto.Message
	var err error
	switch m := m.(type) {
	case *pb.PlanRequest:
		var r *pb.PlanPartsResponse
		stream, serr := client.PlanParts(ctx, opts...)
		r, err = send(stream, serr, m, func(part *pb.PlanRequest) *pb.PlanPartsRequest {
			return &pb.PlanPartsRequest{Part: part}
		})
		answer = r.GetResponse()
	case *pb.ApplyRequest:
		var r *pb.ApplyPartsResponse
		stream, serr := client.ApplyParts(ctx, opts...)
		r, err = send(stream, serr, m, func(part *pb.ApplyRequest) *pb.ApplyPartsRequest {
			return &pb.ApplyPartsRequest{Part: part}
		})
		answer = r.GetResponse()
	}
	if status.Code(err) == codes.Unimplemented {
		return cc.Invoke(ctx, method, req, resp, opts...)
	}
	if out, ok := resp.(proto.Message); ok && err == nil {
		add(out.ProtoReflect(), answer.ProtoReflect())
	}
	return err
}

// documentsFit refuses a document that fits into no part.
func documentsFit(whole protoreflect.Message) error {
	v := &convert.Violations{}
	docs := whole.Get(whole.Descriptor().Fields().ByName("documents")).List()
	for i := range docs.Len() {
		if proto.Size(docs.Get(i).Message().Interface()) > MaxMessage-PartSize { // the first part has the rest of the request, too
			v.Add(fmt.Sprintf("documents[%d]", i), fmt.Sprintf("the document is longer than %d MiB", (MaxMessage-PartSize)>>20), "divide it into several")
		}
	}
	if len(v.List) == 0 {
		return nil
	}
	st, _ := statusOf(v.Err())
	return st.Err()
}

// send sends a request in parts and returns the answer.
func send[M proto.Message, Part, Answer any](stream grpc.ClientStreamingClient[Part, Answer], err error, whole M, wrap func(M) *Part) (*Answer, error) {
	if err != nil {
		return nil, err
	}
	for part := range partsOf(whole.ProtoReflect()) {
		if stream.Send(wrap(part.Interface().(M))) != nil { //nolint:errcheck // It is of the type of whole. The answer says what was wrong.
			break
		}
	}
	return stream.CloseAndRecv()
}

// partsOf yields messages that add up to whole. The first has all but the documents.
func partsOf(whole protoreflect.Message) iter.Seq[protoreflect.Message] {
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

// add puts the fields of part into whole, and its lists behind those that are there. Both share what is in them.
func add(whole, part protoreflect.Message) {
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

// PlanParts is Plan for a request in parts.
func (s *inventoryService) PlanParts(stream grpc.ClientStreamingServer[pb.PlanPartsRequest, pb.PlanPartsResponse]) error {
	resp, err := receive(stream.Context(), s.Server, pb.InventoryService_Plan_FullMethodName, s.Plan, func() (*pb.PlanRequest, error) {
		part, err := stream.Recv()
		return part.GetPart(), err
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&pb.PlanPartsResponse{Response: resp})
}

// ApplyParts is Apply for a request in parts.
func (s *inventoryService) ApplyParts(stream grpc.ClientStreamingServer[pb.ApplyPartsRequest, pb.ApplyPartsResponse]) error {
	resp, err := receive(stream.Context(), s.Server, pb.InventoryService_Apply_FullMethodName, s.Apply, func() (*pb.ApplyRequest, error) {
		part, err := stream.Recv()
		return part.GetPart(), err
	})
	if err != nil {
		return err
	}
	return stream.SendAndClose(&pb.ApplyPartsResponse{Response: resp})
}

// receive puts a request together and has it answered as if it had come whole. It has its turn only once all of it is there, so that a
// slow sender keeps nobody else waiting.
func receive[Req proto.Message, Resp any](
	ctx context.Context, s *Server, method string, answer func(context.Context, Req) (Resp, error), next func() (Req, error),
) (resp Resp, err error) {
	c, err := caller(ctx)
	if err != nil {
		return resp, err
	}
	done, err := s.alone(ctx, c)
	if err != nil {
		return resp, err
	}
	defer done()
	most := maxPartsWeight
	if c.Role == auth.Admin {
		most = maxPartsWeightAdmin
	}
	req, err := gather(inTime(ctx, next), most)
	if err != nil {
		return resp, err
	}
	end, err := s.turn(ctx, method)
	if err != nil {
		return resp, err
	}
	defer end()
	markElsewhere(ctx) // a refusal is counted there
	out, err := s.UnaryInterceptor(ctx, req, &grpc.UnaryServerInfo{FullMethod: method}, func(ctx context.Context, _ any) (any, error) {
		return answer(ctx, req)
	})
	if err != nil {
		return resp, err
	}
	if long, ok := out.(*unreadAnswer); ok { // there is one at a time: it need not count
		long.left()
		out = long.Message
	}
	return out.(Resp), nil //nolint:errcheck // It is what answer returned.
}

// inTime returns next, which then fails when a part, or all of them, take too long. The ctx ends with the call.
func inTime[Req any](ctx context.Context, next func() (Req, error)) func() (Req, error) {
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
	all := time.After(maxPartsTime)
	return func() (req Req, err error) {
		select {
		case p := <-parts:
			return p.req, p.err
		case <-ctx.Done(): // the caller is gone, or the node stops: no part comes any more
			return req, ctx.Err()
		case <-time.After(maxPartTime):
			return req, status.Errorf(codes.DeadlineExceeded, "the next part of the request did not come within %s; nothing was done", maxPartTime)
		case <-all:
			return req, status.Errorf(codes.DeadlineExceeded, "not all parts of the request came within %s; nothing was done", maxPartsTime)
		}
	}
}

// gather puts the parts of a request together until io.EOF. Most is their weight.
func gather[Req proto.Message](next func() (Req, error), most int) (whole Req, err error) {
	whole = whole.ProtoReflect().New().Interface().(Req) //nolint:errcheck // It is of its own type.
	size := NewApplySize()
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
		if err := size.within(most); err != nil {
			return whole, WithReason(codes.InvalidArgument, ReasonTooLarge, err.Error()).Err()
		}
		add(whole.ProtoReflect(), part.ProtoReflect())
	}
}
