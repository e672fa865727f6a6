package api

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/config/spelling"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/internal/monitor/linkusage"
	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/links"
	"github.com/tidegate/tidegate/policy/reason"
	"github.com/tidegate/tidegate/policy/record"
	"github.com/tidegate/tidegate/policy/space"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type linkService struct {
	pb.UnimplementedLinkServiceServer
	*Server
}

// maxListedSenders is the maximum number of senders listed for a block of link addresses. A sender
// is a customer, or an address that belongs to no link.
const maxListedSenders = 10

// maxLedgerAgeDays is how many days old the last evaluated day in the link usage ledger may be
// before a problem is reported. The current day is incomplete, and the previous day is evaluated
// during the current one.
const maxLedgerAgeDays = 2

// GetLinkSummary returns the number of point-to-point links in each usage state, in total and per
// protected block.
func (s *linkService) GetLinkSummary(context.Context, *pb.GetLinkSummaryRequest) (*pb.GetLinkSummaryResponse, error) {
	st := s.ctrl.State()
	out := &pb.GetLinkSummaryResponse{
		Links: &pb.LinkCounts{}, Judged: st.Ledger().Last().String(), Problem: s.linkLedgerProblem(st), Read: s.readInfo(st),
	}
	blocks := map[string]*blockSummary{}
	for d := range st.Documents(inventory.KindProtectedBlock) {
		if b, ok := d.(*inventory.ProtectedBlock); ok && b.Kind == inventory.BlockLinks {
			blocks[b.Name] = &blockSummary{block: b, bytesByCustomer: map[inventory.CustomerID]uint64{}}
		}
	}
	unscaled := 0
	for l := range st.Links("") {
		if l.Finding.Stage == links.StageSending && l.Finding.Last.Basis == links.Unscaled {
			unscaled++
		}
		countLinkByStage(out.GetLinks(), l)
		if b := blocks[l.Block]; b != nil {
			b.addLink(l)
		}
	}
	if unscaled > 0 && out.GetProblem() == "" {
		out.Problem = fmt.Sprintf("rates are lower bounds for %s: a router does not export its sampling rate; set it in the flow store", format.Plural(unscaled, "link"))
	}
	for _, stray := range st.Ledger().Strays() {
		if l := st.Lookup(stray.Prefix.Addr()); l.Protection.Kind == space.ExemptLink {
			continue // The address has since been assigned to a link.
		}
		for _, b := range blocks {
			if slices.ContainsFunc(b.block.Prefixes, func(p netip.Prefix) bool { return space.Inside(stray.Prefix, p) }) {
				b.strays = append(b.strays, stray.Prefix.Addr().String()+" (not in any link)")
			}
		}
	}
	for _, b := range blocks {
		out.Blocks = append(out.Blocks, b.toProto(st.LinkBlock(b.block.Name)))
	}
	slices.SortFunc(out.Blocks, func(a, b *pb.LinkBlock) int {
		// Blocks without a due date sort last.
		due := func(b *pb.LinkBlock) string { return cmp.Or(b.GetDue(), "~") }
		return cmp.Or(compareBool(isBlockUnused(a), isBlockUnused(b)), cmp.Compare(due(a), due(b)), cmp.Compare(a.GetName(), b.GetName()))
	})
	return out, nil
}

// linkLedgerProblem returns the reason why the link usage ledger is not being updated, or "" if it
// is up to date.
func (s *linkService) linkLedgerProblem(st *policy.State) string {
	if s.deps.FlowsProblem != nil {
		if text := s.deps.FlowsProblem(); text != "" {
			return text
		}
	}
	switch last := st.Ledger().Last(); {
	case last == 0:
		return "no flows have been evaluated yet. With a new flow store, " + linkusage.FirstVerdictText(st.At())
	case links.DayOf(st.At())-last > maxLedgerAgeDays:
		return fmt.Sprintf("no flows have been evaluated since %s", last)
	}
	return ""
}

func compareBool(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// isBlockUnused reports whether a block of link addresses is out of use: nothing sends from it, and
// each of its links is either clean (sends no traffic) or filtered.
func isBlockUnused(b *pb.LinkBlock) bool {
	n := b.GetLinks()
	return b.GetHeldBack() == 0 && n.GetSending()+n.GetAgreed()+n.GetUnknown() == 0
}

func countLinkByStage(n *pb.LinkCounts, l *record.Link) {
	switch l.Stage {
	case links.StageUnknown:
		n.Unknown++
	case links.StageSending:
		n.Sending++
	case links.StageAgreed:
		n.Agreed++
	case links.StageClean:
		n.Clean++
	case links.StageFiltered:
		n.Filtered++
		if l.Finding.Stage == links.StageSending {
			n.CutOff++
		}
	}
}

// blockSummary aggregates the usage of the links in one protected block.
type blockSummary struct {
	block *inventory.ProtectedBlock
	links pb.LinkCounts
	// bytesByCustomer holds, for each customer, the bytes that its links in the sending state sent
	// on their last active day.
	bytesByCustomer map[inventory.CustomerID]uint64
	// cleanSince is the day since which none of the links has sent traffic. It is meaningful only
	// if hasUncleanLink is false.
	cleanSince     links.Day
	hasUncleanLink bool
	strays         []string // sending addresses outside any link
}

func (b *blockSummary) addLink(l *record.Link) {
	countLinkByStage(&b.links, l)
	if l.Finding.Stage == links.StageSending {
		b.bytesByCustomer[l.Customer.ID] += l.Finding.Last.Bytes
	}
	b.cleanSince = max(b.cleanSince, l.Finding.Since)
	b.hasUncleanLink = b.hasUncleanLink || l.Finding.Stage != links.StageClean
}

func (b *blockSummary) toProto(recorded *links.Block) *pb.LinkBlock {
	out := &pb.LinkBlock{
		Name: b.block.Name, Due: recorded.Due.String(), Links: &b.links, HeldBack: uint32(len(b.bytesByCustomer) + len(b.strays)), Filter: string(recorded.Filter),
	}
	for _, p := range b.block.Prefixes {
		out.Prefixes = append(out.Prefixes, p.String())
	}
	for id := range b.bytesByCustomer {
		out.HeldBackBy = append(out.HeldBackBy, string(id))
	}
	slices.SortFunc(out.HeldBackBy, func(x, y string) int {
		return cmp.Or(cmp.Compare(b.bytesByCustomer[inventory.CustomerID(y)], b.bytesByCustomer[inventory.CustomerID(x)]), cmp.Compare(x, y))
	})
	out.HeldBackBy = append(out.HeldBackBy, b.strays...)
	out.HeldBackBy = out.HeldBackBy[:min(len(out.HeldBackBy), maxListedSenders)]
	if !b.hasUncleanLink && len(b.strays) == 0 {
		out.CleanSince = b.cleanSince.String()
	}
	if recorded.Filter != links.NoFilter {
		out.FilterSince = links.DayOf(recorded.Filtered.At).String()
	}
	return out
}

// ListLinks returns one page of the matching links, sorted by the traffic that they send, highest
// first.
func (s *linkService) ListLinks(_ context.Context, req *pb.ListLinksRequest) (*pb.ListLinksResponse, error) {
	from := 0
	if req.GetPageToken() != "" {
		var err error
		if from, err = strconv.Atoi(req.GetPageToken()); err != nil || from < 0 {
			v := &convert.Violations{}
			v.AddInvalidPageToken()
			return nil, v.Err()
		}
	}
	st := s.ctrl.State()
	of := inventory.CustomerID(req.GetCustomer())
	if _, ok := st.Customer(of); of != "" && !ok {
		return nil, apierror.CustomerNotFound(st, string(of))
	}
	if _, ok := st.Block(req.GetBlock()); req.GetBlock() != "" && !ok {
		return nil, &apierror.NotFoundError{Message: "there is no protected block " + convert.Quote(req.GetBlock()), Code: reason.UnknownBlock}
	}
	var all []*record.Link
	for l := range st.Links(of) {
		inBlock := req.GetBlock() == "" || l.Block == req.GetBlock()
		hasUse := len(req.GetUses()) == 0 || slices.Contains(req.GetUses(), linkUseProto(l.Stage))
		if inBlock && hasUse {
			all = append(all, l)
		}
	}
	sends := func(l *record.Link) uint64 {
		if l.Finding.Stage != links.StageSending {
			return 0
		}
		return l.Finding.Last.Bytes
	}
	slices.SortFunc(all, func(a, b *record.Link) int {
		return cmp.Or(cmp.Compare(sends(b), sends(a)), a.Prefix.Compare(b.Prefix))
	})
	out := &pb.ListLinksResponse{Total: uint32(len(all)), Read: s.readInfo(st)}
	from = min(from, len(all))
	end := min(from+pageSize(req.GetPageSize()), len(all))
	for _, l := range all[from:end] {
		out.Links = append(out.Links, linkRecordProto(st, l))
	}
	if end < len(all) {
		out.NextPageToken = strconv.Itoa(end)
	}
	return out, nil
}

// GetLink returns one link with its daily usage, its events and its renumbering plan.
func (s *linkService) GetLink(_ context.Context, req *pb.GetLinkRequest) (*pb.GetLinkResponse, error) {
	v := &convert.Violations{}
	p, err := spelling.Prefix(req.GetLink())
	v.AcceptOrRecordError("link", err)
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	l, ok := st.Link(p)
	if !ok {
		return nil, linkNotFound(p)
	}
	out := &pb.GetLinkResponse{Link: linkRecordProto(st, l), Days: recentLinkUsageDays(l.Record), Events: linkEvents(st, l), Read: s.readInfo(st)}
	if !l.Plan.Empty() {
		out.Plan = convert.LinkPlanProto(l.Plan)
	}
	return out, nil
}

func linkNotFound(p netip.Prefix) error {
	return &apierror.NotFoundError{Message: fmt.Sprintf("%s is not in any customer's link", space.Text(p))}
}

// PlanLinks records a renumbering agreement with a customer, or the date by which a block must be
// free of customer traffic.
func (s *linkService) PlanLinks(ctx context.Context, req *pb.PlanLinksRequest) (*pb.PlanLinksResponse, error) {
	v := &convert.Violations{}
	p := req.GetPlan()
	out, err := s.submitRequest(ctx, v, req, &decide.PlanLinksRequest{
		Plan: links.Plan{
			Customer: p.GetCustomer(), Owner: p.GetOwner(), Deadline: v.ParseDate("plan.deadline", p.GetDeadline()), Notes: p.GetNotes(),
			MovesTo: v.ParsePrefixes("plan.moves_to", p.GetMovesTo()),
		},
		Block: req.GetBlock(), Due: v.ParseDate("due", req.GetDue()),
	})
	if err != nil {
		return nil, err
	}
	return &pb.PlanLinksResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// FilterLinks records which kind of filter is installed at the network edge for a block.
func (s *linkService) FilterLinks(ctx context.Context, req *pb.FilterLinksRequest) (*pb.FilterLinksResponse, error) {
	v := &convert.Violations{}
	filter := links.Filter(req.GetFilter())
	switch filter {
	case "none":
		filter = links.NoFilter
	case links.NoFilter:
		v.Add("filter", "it is missing", "specify the filter type: none, counting or denying")
	case links.Counting, links.Denying: // Policy rejects any other value.
	}
	out, err := s.submitRequest(ctx, v, req, &decide.FilterLinksRequest{Block: req.GetBlock(), Filter: filter})
	if err != nil {
		return nil, err
	}
	return &pb.FilterLinksResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// maxLetterTexts is the number of customer emails whose full text a preview includes.
const maxLetterTexts = 20

// NotifyLinks queues emails to customers about their links, for the leader to send. In preview
// mode, it only returns the emails.
func (s *linkService) NotifyLinks(ctx context.Context, req *pb.NotifyLinksRequest) (*pb.NotifyLinksResponse, error) {
	st := s.ctrl.State()
	if _, ok := st.Block(req.GetBlock()); req.GetBlock() != "" && !ok {
		return nil, &apierror.NotFoundError{Message: "there is no protected block " + convert.Quote(req.GetBlock()), Code: reason.UnknownBlock}
	}
	queue := &decide.QueueLettersRequest{Block: req.GetBlock(), Again: req.GetAgain(), Most: req.GetLimit()}
	for _, c := range req.GetCustomers() {
		id := inventory.CustomerID(c)
		if _, ok := st.Customer(id); !ok {
			return nil, apierror.CustomerNotFound(st, c)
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
	if s.deps.Letters == nil {
		out.Problem = apierror.NoMailText
	}
	if req.GetPreview() {
		return out, s.addEmailTexts(st, due, out.GetLetters())
	}
	if out.GetProblem() != "" {
		return nil, apierror.WithReason(codes.FailedPrecondition, apierror.ReasonNoMail, out.GetProblem()).Err()
	}
	w, err := s.submitRequest(ctx, &convert.Violations{}, req, queue)
	if err != nil {
		return nil, err
	}
	out.Write = writeInfo(w)
	return out, nil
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
