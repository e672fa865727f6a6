package api

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/detect/rollout"
	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// defaultTrial is the period that GetTrial covers by default. It is longer than most trials of
	// observe mode, which last a week or two.
	defaultTrial = 30 * 24 * time.Hour
	// maxTrialIncidents limits the incidents that one GetTrial call evaluates, to bound its memory
	// use.
	maxTrialIncidents = 50_000
)

type rolloutService struct {
	pb.UnimplementedRolloutServiceServer
	*Server
}

// GetTrial returns the results of a trial period in observe mode, in which attacks are detected but
// not mitigated. It reads this node's incident history, so it works without a leader.
func (s *rolloutService) GetTrial(_ context.Context, req *pb.GetTrialRequest) (*pb.GetTrialResponse, error) {
	v := &convert.Violations{}
	if req.GetLimit() > MaxListed {
		v.Add("limit", fmt.Sprintf("%d is too large", req.GetLimit()),
			fmt.Sprintf("request at most %d, and use offset for the rest", MaxListed))
	}
	now := s.deps.Now()
	since := now.Add(-defaultTrial)
	if req.GetSince() != nil {
		since = req.GetSince().AsTime()
		if !req.GetSince().IsValid() || since.After(now) {
			v.Add("since", "it is not a time in the past", "specify the time at which the trial started")
		}
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	for _, id := range req.GetCustomers() {
		if _, known := st.Customer(inventory.CustomerID(id)); !known {
			return nil, apierror.CustomerNotFound(st, id)
		}
	}
	facts := rollout.Facts{
		State:            st,
		Collectors:       s.deps.Collectors,
		Routers:          convert.Qualifications(st, now),
		Incidents:        s.deps.History.List(history.Filter{Since: since}, maxTrialIncidents),
		HasAlertReceiver: s.deps.HasAlertReceiver,
	}
	out := rollout.SummarizeTrial(facts, req.GetCustomers())
	out.Since = convert.TimeProto(since)
	out.HistoryGaps = s.deps.History.IncompleteReasons(since)
	if len(facts.Incidents) == maxTrialIncidents {
		out.HistoryGaps = append(out.HistoryGaps, fmt.Sprintf("only the latest %d incidents are counted", maxTrialIncidents))
	}
	rest := out.GetCustomers()[min(req.GetOffset(), out.GetTotal()):]
	out.Customers = rest[:min(pageSize(req.GetLimit()), len(rest))]
	out.Read = s.readInfo(st)
	return out, nil
}

// SetMode switches customers to live mode or back to observe mode.
func (s *rolloutService) SetMode(ctx context.Context, req *pb.SetModeRequest) (*pb.SetModeResponse, error) {
	order := &decide.SetModeRequest{Mode: inventory.DetectionMode(req.GetMode()), Customers: req.GetCustomers(), All: req.GetAll()}
	out, err := s.submitRequest(ctx, &convert.Violations{}, req, order)
	if err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	resp := &pb.SetModeResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text, Summary: s.deps.Collectors.Summary(st)}
	if s.deps.Collectors.Empty() {
		const text = "No collector has reported, so the built-in detector is not running yet."
		resp.Summary.Warnings = append(resp.Summary.Warnings, &pb.Advice{Kind: "no_collector", Text: text})
	}
	resp.Summary.Warnings = append(resp.Summary.Warnings, rollout.UnboundDetectors(st)...)
	if order.Mode == inventory.DetectionObserve {
		resp.Running = s.automaticMitigationIDs(st, order)
	} else {
		resp.Summary.Warnings = append(resp.Summary.Warnings, rollout.DetectorsOnTrial(st, s.deps.Collectors)...)
	}
	return resp, nil
}

// automaticMitigationIDs returns the IDs of the announced mitigations that were started for the
// customers that the request selects, by detectors to which observe mode applies.
func (s *rolloutService) automaticMitigationIDs(st *policy.State, order *decide.SetModeRequest) (ids []string) {
	detectors := s.deps.Collectors.Detectors()
	for m := range st.Active() {
		selected := order.All || slices.Contains(order.Customers, string(m.Customer))
		bound := m.Origin == record.FromPolicy && st.ModesBindAllDetectors() || slices.Contains(detectors, m.Source)
		if selected && m.Announced() && bound {
			ids = append(ids, fmt.Sprintf("M%d", m.ID))
		}
	}
	return ids
}
