package detect

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Cluster is the subset of the API client (package api/client) that the detector uses.
type Cluster interface {
	ReportOnce(ctx context.Context, signals ...*pb.Signal) ([]*pb.Verdict, error)
	Targets(ctx context.Context) (*pb.ListTargetsResponse, error)
	Transits(ctx context.Context) ([]*pb.TransitLoad, error)
}

// Run detects attacks and reports them to the cluster until ctx is done. It saves the detector's
// state to file periodically and before it returns. Detection does not block on the cluster or the
// disk. Attacks are not ended at shutdown, so that the next run can resume them.
func (d *Detector) Run(ctx context.Context, cluster Cluster, file string) error {
	inventories, snapshots := make(chan *pb.ListTargetsResponse), make(chan *savedState)
	out := newSender(d, cluster)
	var workers sync.WaitGroup
	workers.Go(func() { d.pollInventory(ctx, cluster, inventories, out.withdrawn) })
	transits := make(chan []*pb.TransitLoad)
	workers.Go(func() { pollTransits(ctx, cluster, transits) })
	workers.Go(func() { out.run(ctx) })
	workers.Go(func() {
		for s := range snapshots {
			if err := s.save(file); err != nil {
				d.log.Error("cannot save the baselines", "error", err)
			}
		}
	})
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	nextSave := time.Now().Add(min(d.settings.Learn+firstSaveDelay, saveInterval))
	var inventory *pb.ListTargetsResponse
	var earlyTime time.Duration // spent on early analyses since the last tick
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case inventory = <-inventories:
			d.SetInventory(inventory)
		case loads := <-transits:
			d.SetTransits(loads)
		case <-d.inbox.suspects.wake:
			if earlyTime > time.Second-analysisBudget {
				continue // The next tick must not be delayed.
			}
			began := time.Now()
			if reports := d.AnalyzeEvidence(began); len(reports) > 0 {
				out.enqueue(reports)
			}
			earlyTime += time.Since(began)
		case <-ticker.C:
			began := time.Now()
			d.isTickOverdue = func() bool { return time.Since(began) > analysisBudget }
			out.enqueue(d.Tick(began))
			d.busyShare += (min((time.Since(began)+earlyTime).Seconds(), 1) - d.busyShare) / busyTicks
			earlyTime = 0
			if d.now.After(nextSave) {
				nextSave = d.now.Add(saveInterval)
				if len(d.handover.leaving) > 0 && inventory != nil {
					// The handover period of some customers may have ended.
					d.SetInventory(inventory)
				}
				select {
				case snapshots <- d.snapshot():
				default:
					d.log.Error("cannot save the baselines: the previous write has not finished")
				}
			}
		}
	}
	close(snapshots)
	workers.Wait()
	if err := d.Save(file); err != nil {
		return fmt.Errorf("cannot save the baselines: %w", err)
	}
	return nil
}

// pollInventory fetches the inventory periodically, and sends it to out when it has changed. It
// polls early after a value arrives on the channel withdrawn, because an operator who withdraws a
// mitigation may also have stored an exception. While the cluster does not respond, the last
// inventory stays in use.
func (d *Detector) pollInventory(ctx context.Context, cluster Cluster, out chan<- *pb.ListTargetsResponse, withdrawn <-chan struct{}) {
	var last *pb.ListTargetsResponse
	for failing := false; ctx.Err() == nil; {
		call, cancel := context.WithTimeout(ctx, inventoryTimeout)
		inventory, err := cluster.Targets(call)
		cancel()
		if err == nil && d.acceptInventory(inventory) && !proto.Equal(inventory, last) {
			select {
			case out <- inventory:
				last = inventory
			case <-ctx.Done():
			}
		} else if err != nil && ctx.Err() == nil {
			d.metrics.failures.Inc()
			if !failing {
				d.log.Error("cannot fetch the customers from the cluster; retrying", "error", err)
			}
		}
		failing = err != nil
		wait := pollInterval
		if len(inventory.GetTargets()) == 0 {
			wait = emptyPollInterval
		}
		select {
		case <-time.After(wait):
		case <-withdrawn:
		case <-ctx.Done():
		}
	}
}

// acceptInventory reports whether a response should be used. It rejects a stale response that is
// older than the last one, but accepts an older response that is current, as happens after a backup
// is restored. It records the response's index and clears it in the response, because the index
// changes more often than the inventory.
func (d *Detector) acceptInventory(inventory *pb.ListTargetsResponse) bool {
	fetched := *cmp.Or(d.inventoryVersion.Load(), &InventoryVersion{})
	if inventory.GetStale() && inventory.GetIndex() < fetched.Index {
		return false
	}
	fetched.Index = inventory.GetIndex()
	if !inventory.GetStale() {
		fetched.Confirmed = time.Now()
	}
	d.inventoryVersion.Store(&fetched)
	if inventory.GetIndex() != 0 {
		inventory.Index = 0
		inventory.Stale = false
	}
	return true
}

// Step runs one tick at the simulated time now, sends the resulting updates to the cluster, waits
// for the verdicts, and returns the updates. Replays call it instead of Run and Tick.
func (d *Detector) Step(ctx context.Context, now time.Time, cluster Cluster) ([]AttackUpdate, error) {
	reports := d.Tick(now)
	return reports, d.sendAndWait(ctx, cluster, reports)
}

// StepEarly is like Step, but runs AnalyzeEvidence instead of a tick.
func (d *Detector) StepEarly(ctx context.Context, now time.Time, cluster Cluster) error {
	return d.sendAndWait(ctx, cluster, d.AnalyzeEvidence(now))
}

func (d *Detector) sendAndWait(ctx context.Context, cluster Cluster, reports []AttackUpdate) error {
	if d.stepSender == nil {
		d.stepSender = newSender(d, cluster)
	}
	for batch := range slices.Chunk(reports, maxBatch) {
		if err := d.stepSender.send(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// Save writes the baselines and the running attacks to file, in a format that Load can read.
func (d *Detector) Save(file string) error {
	return d.snapshot().save(file)
}

// SaveBaselines is like Save, but omits the attacks. It is for a detector that has processed
// traffic from a different time than the detector that will load the file.
func (d *Detector) SaveBaselines(file string) error {
	s := d.snapshot()
	s.Attacks = nil
	s.Held = nil
	s.Mitigated = nil
	s.Leaving = map[string]float64{}
	for _, c := range s.Customers {
		// Mark every handover as finished, so that a shard that loads the file keeps only its own
		// customers.
		s.Leaving[c.ID] = s.Observed - baselineTime
	}
	return s.save(file)
}
