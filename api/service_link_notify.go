package api

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// maxLetterTexts is the number of customer emails whose full text a preview includes.
const maxLetterTexts = 20

// NotifyLinks queues emails to customers about their links, for the leader to send. In preview
// mode, it only returns the emails.
func (s *linkService) NotifyLinks(ctx context.Context, req *pb.NotifyLinksRequest) (*pb.NotifyLinksResponse, error) {
	return runOrForward(ctx, s.Server, pb.LinkService_NotifyLinks_FullMethodName, req, func(ctx context.Context) (*pb.NotifyLinksResponse, error) {
		st := s.ctrl.State()
		if _, ok := st.Block(req.GetBlock()); req.GetBlock() != "" && !ok {
			return nil, &notFoundError{message: "there is no protected block " + convert.Quote(req.GetBlock()), code: reason.UnknownBlock}
		}
		queue := &decide.QueueLettersRequest{Block: req.GetBlock(), Again: req.GetAgain(), Most: req.GetLimit()}
		for _, c := range req.GetCustomers() {
			id := inventory.CustomerID(c)
			if _, ok := st.Customer(id); !ok {
				return nil, customerNotFound(st, c)
			}
			if !slices.Contains(queue.Customers, id) {
				queue.Customers = append(queue.Customers, id)
			}
		}
		due, without := decide.LettersDue(st, queue, links.DayOf(st.At()))
		out := &pb.NotifyLinksResponse{Without: without}
		for _, l := range due {
			out.Letters = append(out.Letters, &pb.LinkLetter{Customer: string(l.Customer.ID), Kind: l.Kind, To: l.To})
		}
		if req.GetPreview() {
			return out, s.addEmailTexts(st, due, out.GetLetters())
		}
		if s.deps.Letters == nil {
			return nil, WithReason(codes.FailedPrecondition, ReasonNoMail,
				"customer mail is not configured on the leader: add a mail section without staff_only to every node's config file").Err()
		}
		w, err := s.submitRequest(ctx, &convert.Violations{}, req, queue)
		if err != nil {
			return nil, err
		}
		out.Write = writeInfo(w)
		return out, nil
	})
}

// addEmailTexts renders the subject and body of the first maxLetterTexts emails that are due, and
// stores them in the corresponding elements of letters.
func (s *linkService) addEmailTexts(st *policy.State, due []decide.LetterDue, letters []*pb.LinkLetter) error {
	texts := s.deps.Letters
	if texts == nil {
		var err error
		if texts, err = mail.LoadTemplates("", ""); err != nil {
			return err
		}
	}
	for i, l := range due[:min(len(due), maxLetterTexts)] {
		text := texts.RenderLinkMail(st, l.Customer, l.Kind, s.log)
		letters[i].Subject, letters[i].Text = text.Subject, text.Body
	}
	return nil
}
