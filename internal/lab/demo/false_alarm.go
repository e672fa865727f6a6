package demo

import (
	"context"
	"fmt"
	"time"

	"github.com/tidegate/tidegate/internal/lib/format"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// laboratory is the ID of the customer whose NTP survey causes the false alarm.
const laboratory = "lab-c"

// collectorReportInterval is the interval at which a collector repeats its signal for an ongoing
// attack.
const collectorReportInterval = 10 * time.Second

// correction records when the rules of the false alarm left the router, and the NTP survey's
// traffic counts at that time.
type correction struct {
	attack  string // the collector's ID of the false alarm
	at      time.Time
	counted serviceCounts
}

// runFalseAlarm waits until the collector has mistaken the NTP survey for an attack, and then
// withdraws the mitigation as legitimate. The survey started together with the DNS attack.
func (d *demo) runFalseAlarm(ctx context.Context) error {
	found, err := d.waitMitigated(ctx, laboratory)
	if err != nil {
		return err
	}
	m, keys, err := d.getMitigationWithRuleKeys(ctx, found.GetMitigation())
	if err != nil {
		return err
	}
	if err := waitUntil(ctx, "the rules to act on the survey", func(context.Context) (bool, error) {
		return d.surveyCounts().rules.stopped > 0, nil
	}); err != nil {
		return err
	}
	if err := d.screen.check(joinWithCommas(found.GetTargets()) == surveyHost, "Laboratory C has begun a survey of NTP servers. Their %s of responses were mistaken for %s, and %s discards them:",
		format.Rate(d.exporter.currentMeasurement().bitRate(ntpSurvey())), found.GetVector(), m.GetId()); err != nil {
		return err
	}
	d.printRules(keys)

	d.screen.printFact(`The operator runs: tidegate mitigation withdraw %s --legitimate --reason "NTP survey"`, m.GetId())
	sent := time.Now()
	r, err := d.operator.Mitigations.Withdraw(ctx, &pb.WithdrawRequest{RequestId: "demo-false-alarm", Reason: "NTP survey", Id: m.GetId(), Legitimate: true})
	if err != nil {
		return fmt.Errorf("cannot withdraw %s: %w", m.GetId(), err)
	}
	if err := d.waitWithdrawn(ctx, keys); err != nil {
		return err
	}
	d.corrected = correction{attack: found.GetAttackId(), at: time.Now(), counted: d.surveyCounts()}
	exception := r.GetException()
	return d.screen.check(joinWithCommas(exception.GetTargets()) == surveyHost, "The rules left edge1 after %s. An exception for this traffic applies until %s.",
		formatMillis(d.corrected.at.Sub(sent)), exception.GetExpires().AsTime().Format(time.DateOnly))
}

// verifyFalseAlarmStaysCorrected raises the rate of the NTP survey and checks that the survey
// causes no new alarm. It watches for longer than the detection of the DNS attack took.
//
// The watch period starts when the cluster last listed the original false alarm. The alarm stays
// listed for a while because the collector learns of the exception only with its next signal, and a
// restarted node lists the alarm even later.
func (d *demo) verifyFalseAlarmStaysCorrected(ctx context.Context) error {
	d.screen.printFact("The survey continues, and now grows by half.")
	d.exporter.addServices(surveyGrowth())
	lastListed := time.Now()
	var again *pb.Attack
	if err := poll(ctx, listInterval, "the end of the false alarm", func(ctx context.Context) (bool, error) {
		found, err := d.detectedAttack(ctx, laboratory)
		switch {
		case found == nil:
			heard := time.Since(d.corrected.at) > collectorReportInterval
			return heard && time.Since(lastListed) > d.detectedAfter+measureTime, err
		case found.GetAttackId() == d.corrected.attack:
			lastListed = time.Now()
			return false, nil
		default:
			again = found
			return true, nil
		}
	}); err != nil {
		return err
	}
	return d.checkFalseAlarmCorrected(again)
}

// checkFalseAlarmCorrected checks that the NTP survey was not reported as a new attack, and that
// the rules have not affected any of its packets since the correction. The argument again is the
// newly reported attack, or nil if there is none.
func (d *demo) checkFalseAlarmCorrected(again *pb.Attack) error {
	if again != nil {
		return d.screen.check(false, "The survey is reported again, as %s.", again.GetVector())
	}
	before := d.corrected.counted
	now := d.surveyCounts()
	kept := (now.rules.kept - before.rules.kept) / (now.bytes - before.bytes)
	return d.screen.check(kept == 1, "It raises no new alarm. In the %.0f s since the correction, %s of it passed.",
		time.Since(d.corrected.at).Seconds(), formatPercent(kept))
}

func (d *demo) surveyCounts() serviceCounts {
	return d.exporter.currentMeasurement().byService[ntpSurvey().name]
}
