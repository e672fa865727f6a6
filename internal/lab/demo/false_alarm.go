package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// laboratory is the customer that runs the survey.
const laboratory = "lab-c"

// correction is the state of the survey when its rules had left the router.
type correction struct {
	at      time.Time
	counted tally
}

// falseAlarm finds the mitigation of the survey, which began with the attack, and withdraws it as legitimate.
func (d *demo) falseAlarm(ctx context.Context) error {
	found, err := d.waitMitigated(ctx, laboratory)
	if err != nil {
		return err
	}
	m, err := d.get(ctx, found.GetMitigation())
	if err != nil {
		return err
	}
	keys, err := keysOf(m)
	if err != nil {
		return err
	}
	if err := until(ctx, "the rules to act on the survey", func(context.Context) (bool, error) {
		return d.surveyed().rules.stopped > 0, nil
	}); err != nil {
		return err
	}
	if err := d.s.check(join(found.GetTargets()) == surveyHost, "Laboratory C has begun a survey of NTP servers. Their %s of answers were taken for %s, and %s discards them:",
		format.Rate(d.exporter.measured().rate(survey())), found.GetVector(), m.GetId()); err != nil {
		return err
	}
	d.show(keys)

	d.s.fact(`The operator runs: tidegate mitigation withdraw %s --legitimate --reason "NTP survey"`, m.GetId())
	sent := time.Now()
	r, err := d.operator.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: "demo-false-alarm", Reason: "NTP survey", Id: m.GetId(), Legitimate: true})
	if err != nil {
		return fmt.Errorf("cannot withdraw %s: %w", m.GetId(), err)
	}
	if err := d.waitGone(ctx, keys); err != nil {
		return err
	}
	d.corrected = correction{time.Now(), d.surveyed()}
	exception := r.GetException()
	return d.s.check(join(exception.GetTargets()) == surveyHost, "The rules left edge1 after %s. An exception for this traffic holds until %s.",
		ms(d.corrected.at.Sub(sent)), exception.GetExpires().AsTime().Format(time.DateOnly))
}

// stillCorrected waits until the collector has ended the false alarm. Then the survey doubles, for longer than a detection took.
func (d *demo) stillCorrected(ctx context.Context) error {
	if err := poll(ctx, listInterval, "the end of the false alarm", func(ctx context.Context) (bool, error) {
		found, err := d.detected(ctx, laboratory)
		return found == nil, err
	}); err != nil {
		return err
	}
	d.s.fact("The collector has ended the false alarm, although the survey goes on. Now the survey doubles its rate.")
	d.exporter.add(survey())
	end := time.Now().Add(d.detectedAfter + measureTime)
	var again *pb.Attack
	if err := poll(ctx, listInterval, "the doubled survey", func(ctx context.Context) (done bool, err error) {
		again, err = d.detected(ctx, laboratory)
		return again != nil || time.Now().After(end), err
	}); err != nil {
		return err
	}
	return d.checkCorrected(again)
}

// checkCorrected holds if no attack is reported, and the rules have touched no packet of the survey since the correction.
func (d *demo) checkCorrected(again *pb.Attack) error {
	if again != nil {
		return d.s.check(false, "The survey is reported again, as %s.", again.GetVector())
	}
	before := d.corrected.counted
	now := d.surveyed()
	kept := (now.rules.kept - before.rules.kept) / (now.bytes - before.bytes)
	return d.s.check(kept == 1, "It raises no new alarm. In the %.0f s since the correction, %s of it passed.",
		time.Since(d.corrected.at).Seconds(), percent(kept))
}

func (d *demo) surveyed() tally { return d.exporter.measured().tallies[survey().name] }
