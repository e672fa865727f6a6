package api

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// MaxPage is the maximum number of items on a page.
	MaxPage = 10_000
	// maxPageBytes is the encoded size above which a page ends, even if it has fewer items than
	// requested.
	maxPageBytes = 1 << 20
)

// pageSize returns the requested page size capped at MaxPage, or DefaultPageSize if the requested
// size is 0.
func pageSize(asked uint32) int {
	if asked == 0 {
		return limit.DefaultPageSize
	}
	return min(int(asked), MaxPage)
}

// responseTooLargeError returns the error for a response that does not fit into one message. The
// code is FailedPrecondition, because retrying the same request cannot succeed.
func responseTooLargeError(what, how string) error {
	return apierror.WithReason(codes.FailedPrecondition, apierror.ReasonAnswerTooLarge,
		fmt.Sprintf("%s do not fit into one response of %d MiB: retry with %s", what, limit.MaxResponseSize>>20, how)).Err()
}

// ListDocuments returns the documents of one kind, or of all kinds. It paginates only if the
// request has a page size or a page token.
func (s *inventoryService) ListDocuments(ctx context.Context, req *pb.ListDocumentsRequest) (*pb.ListDocumentsResponse, error) {
	kinds := convert.DocumentKinds()
	v := &convert.Violations{}
	if req.GetKind() != "" {
		kinds = []inventory.DocumentKind{parseDocumentKind(v, req.GetKind())}
	}
	after, name, resuming := strings.Cut(req.GetPageToken(), "/")
	if req.GetPageToken() != "" && (!resuming || !slices.Contains(kinds, inventory.DocumentKind(after))) {
		v.AddInvalidPageToken()
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	out := &pb.ListDocumentsResponse{Read: s.readInfo(st)}
	if c, _ := auth.CallerFrom(ctx); c.Role == auth.Customer {
		// A customer may see only its own document, so do not convert the others.
		if d, ok := st.Customer(c.CustomerID()); ok {
			visible := *d
			visible.Tags = nil // Tags are internal to the operator, and a search would reveal them.
			if parseSearch(req.GetSearch()).matches(&visible) {
				out.Documents = append(out.Documents, convert.DocumentProto(d))
			}
		}
		return out, nil
	}
	paged := resuming || req.GetPageSize() > 0
	size := pageSize(req.GetPageSize())
	octets := 0
	var last inventory.DocumentRef
	search := parseSearch(req.GetSearch())
	for _, k := range kinds {
		if resuming && string(k) != after {
			continue
		}
		for d := range st.Documents(k) {
			ref := d.Ref()
			if resuming && ref.Name <= name || !search.matches(d) {
				continue
			}
			if paged && (len(out.GetDocuments()) == size || octets > maxPageBytes) {
				out.NextPageToken = string(last.Kind) + "/" + last.Name
				return out, nil
			}
			one := convert.DocumentProto(d)
			octets += proto.Size(one)
			if octets > limit.MaxResponseSize {
				return nil, responseTooLargeError(format.Plural(st.CustomerCount(), "customer")+" and the other documents", "page_size, or for one kind")
			}
			out.Documents, last = append(out.Documents, one), ref
		}
		resuming = false // Later kinds are listed from their first document.
	}
	if req.GetWithProgress() {
		if d := convert.ProgressProto(st); d != nil {
			out.Documents = append(out.Documents, d)
		}
	}
	return out, nil
}
