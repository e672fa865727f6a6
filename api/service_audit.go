package api

import (
	"context"
	"encoding/hex"
	"fmt"
	"iter"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxAuditRecords and defaultAuditRecords are the maximum and the default number of audit records
// in one response.
const (
	maxAuditRecords     = 10_000
	defaultAuditRecords = 100
	// maxAuditResponseBytes is the size above which a response ends early and sets its More field.
	maxAuditResponseBytes = 8 << 20
)

// AuditFiles reports the progress of writing the audit chain to files on this node.
type AuditFiles interface {
	// Written returns the sequence number of the last record in the files. The second result
	// describes the current write error or detected tampering, and is empty if there is neither.
	Written() (seq uint64, failure string)
}

type auditService struct {
	pb.UnimplementedAuditServiceServer
	*Server
}

// List returns the audit records that match the request.
func (s *auditService) List(ctx context.Context, req *pb.AuditServiceListRequest) (*pb.AuditServiceListResponse, error) {
	v := &convert.Violations{}
	limit := int(req.GetLimit())
	if limit > maxAuditRecords {
		v.Add("limit", fmt.Sprintf("%d is too large", limit),
			fmt.Sprintf("request at most %d, and continue after the last record", maxAuditRecords))
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if limit == 0 {
		limit = defaultAuditRecords
	}
	st := s.ctrl.State()
	search, err := s.newAuditSearch(ctx, st, req)
	if err != nil {
		return nil, err
	}
	out := &pb.AuditServiceListResponse{Read: s.readInfo(st)}
	if head, _ := st.AuditHead(); head != nil {
		out.Newest, out.Oldest = head.Seq, oldestAuditSeq(st)
	}
	octets := 0
	for r := range selectAuditRecords(st, req, search) {
		if len(out.GetRecords()) == limit || octets > maxAuditResponseBytes {
			out.More = true
			break
		}
		rec := auditRecordProto(r)
		rec.Outcome, rec.Subjects = st.AuditOutcome(r), search.subjectsOf(r)
		octets += proto.Size(rec)
		out.Records = append(out.Records, rec)
	}
	return out, nil
}

func oldestAuditSeq(st *policy.State) uint64 {
	for r := range st.AuditFrom(0) {
		return r.Seq
	}
	return 0
}

// selectAuditRecords yields the audit records that match req, in the requested order.
func selectAuditRecords(st *policy.State, req *pb.AuditServiceListRequest, search *auditSearch) iter.Seq[*policy.AuditRecord] {
	all := st.AuditFrom(req.GetAfter() + 1)
	if req.GetNewestFirst() {
		list := slices.Collect(all)
		slices.Reverse(list)
		all = slices.Values(list)
	}
	return func(yield func(*policy.AuditRecord) bool) {
		for r := range all {
			if search.matches(r) && !yield(r) {
				return
			}
		}
	}
}

func auditRecordProto(r *policy.AuditRecord) *pb.AuditRecord {
	if r == nil {
		return nil
	}
	out := &pb.AuditRecord{
		Seq: r.Seq, Index: uint64(r.Index), At: convert.TimeProto(r.At), By: string(r.By), RequestId: string(r.RequestID), Reason: r.Reason,
		Objects: r.Objects, More: uint32(r.More), Digest: hex.EncodeToString(r.Digest[:]), Prev: hex.EncodeToString(r.Prev[:]),
		Hash: hex.EncodeToString(r.Hash[:]), Differences: r.Differences,
	}
	_, out.Note = incidentNote(r)
	for _, k := range r.Kinds {
		out.Changes = append(out.Changes, &pb.AuditChange{Kind: k.Kind, Count: uint32(k.Count)})
	}
	return out
}

// AuditRecordFrom converts an audit record from its API form. It returns an error if one of the
// hashes is malformed.
func AuditRecordFrom(in *pb.AuditRecord) (*policy.AuditRecord, error) {
	out := &policy.AuditRecord{
		Seq: in.GetSeq(), Index: record.Index(in.GetIndex()), At: in.GetAt().AsTime(), By: record.Principal(in.GetBy()),
		RequestID: policy.RequestID(in.GetRequestId()), Reason: in.GetReason(), Objects: in.GetObjects(), More: int(in.GetMore()),
		Differences: in.GetDifferences(),
	}
	if in.GetAt() == nil {
		out.At = time.Time{}
	}
	for _, c := range in.GetChanges() {
		out.Kinds = append(out.Kinds, policy.AuditKind{Kind: c.GetKind(), Count: int(c.GetCount())})
	}
	for _, d := range []struct {
		text string
		into *[32]byte
	}{{in.GetDigest(), &out.Digest}, {in.GetPrev(), &out.Prev}, {in.GetHash(), &out.Hash}} {
		b, err := hex.DecodeString(d.text)
		if err != nil || len(b) != len(d.into) {
			return nil, fmt.Errorf("cannot read hash %s of audit record %d", convert.Quote(d.text), in.GetSeq())
		}
		*d.into = [32]byte(b)
	}
	return out, nil
}

// Verify checks the hash chain of the audit records on this node. If the request has a sequence
// number, it also compares that record's hash with the one in the request.
func (s *auditService) Verify(_ context.Context, req *pb.VerifyRequest) (*pb.VerifyResponse, error) {
	st := s.ctrl.State()
	head, _ := st.AuditHead()
	out := &pb.VerifyResponse{Head: auditRecordProto(head), Oldest: oldestAuditSeq(st), Read: s.readInfo(st)}
	if s.deps.AuditFiles != nil {
		out.FileSeq, out.FileProblem = s.deps.AuditFiles.Written()
	}
	var prev *policy.AuditRecord
	for r := range st.AuditFrom(0) {
		if r.Hash != r.Sum() || prev != nil && !r.Follows(prev) {
			out.Problem = fmt.Sprintf("record %d has an incorrect hash, or does not chain to the previous record", r.Seq)
			break
		}
		prev = r
		out.Checked++
	}
	if req.GetSeq() != 0 {
		out.Match = compareAuditHash(st, req, head)
	}
	return out, nil
}

// compareAuditHash compares the hash in req with that of the stored audit record with the same
// sequence number.
func compareAuditHash(st *policy.State, req *pb.VerifyRequest, head *policy.AuditRecord) pb.AuditMatch {
	if head == nil || req.GetSeq() > head.Seq {
		return pb.AuditMatch_AUDIT_MATCH_AHEAD
	}
	for r := range st.AuditFrom(req.GetSeq()) {
		switch {
		case r.Seq != req.GetSeq():
			return pb.AuditMatch_AUDIT_MATCH_TOO_OLD
		case hex.EncodeToString(r.Hash[:]) == req.GetHash():
			return pb.AuditMatch_AUDIT_MATCH_SAME
		}
		break
	}
	return pb.AuditMatch_AUDIT_MATCH_OTHER
}

// delegatedKey is the context key of a flag that is set when a call is delegated to the leader or
// to a nested UnaryInterceptor call. The delegate counts any refusal, so the outer interceptor must
// not count it again.
type delegatedKey struct{}

// withDelegatedFlag returns a context with a new flag that markCallDelegated sets; see delegatedKey.
func withDelegatedFlag(ctx context.Context) (context.Context, *atomic.Bool) {
	b := new(atomic.Bool)
	return context.WithValue(ctx, delegatedKey{}, b), b
}

func markCallDelegated(ctx context.Context) {
	if b, ok := ctx.Value(delegatedKey{}).(*atomic.Bool); ok {
		b.Store(true)
	}
}

// countIfRefused counts a call as refused if its status code indicates a client error. It records
// only the caller and the reason code, and no data from the request.
func (s *Server) countIfRefused(c auth.Caller, st *status.Status) {
	if s.deps.Refused == nil {
		return
	}
	switch st.Code() {
	case codes.PermissionDenied, codes.Unauthenticated, codes.InvalidArgument, codes.FailedPrecondition, codes.NotFound, codes.ResourceExhausted:
	default:
		return
	}
	code := apierror.ErrorReason(st.Err())
	if code == "" {
		code = st.Code().String()
	}
	s.countRefusal(c, code)
}

func (s *Server) countRefusal(c auth.Caller, code string) {
	if s.deps.Refused == nil {
		return
	}
	by := "unknown"
	if c.Role != "" {
		by = c.String()
	}
	s.deps.Refused(by, code)
}
