package detect

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// A tick divides its work by customer among the processors. A worker changes nothing but the sites that it is given, and each site has
// its own random numbers, so the results do not depend on the number of workers.

// A worker takes so many sites or samples at a time. Fewer are not worth waking another processor.
const sitesPerJob, samplesPerJob = 32, 4096

// worker is the scratch space of one processor.
type worker struct {
	thinner
	merged []sample
}

// besideReader returns the processors for the work of every tick. One stays free, so that reading datagrams never waits for that.
func besideReader() int { return runtime.GOMAXPROCS(0) - 1 }

// inParallel does n items in jobs of some size, which start in their order.
func (d *Detector) inParallel(processors, n, size int, job func(w *worker, first, end int)) {
	var next atomic.Int64
	work := func(w *worker) {
		for {
			first := int(next.Add(int64(size))) - size
			if first >= n {
				return
			}
			job(w, first, min(first+size, n))
		}
	}
	count := max(min(processors, (n+size-1)/size), 1)
	for len(d.workers) < count {
		d.workers = append(d.workers, &worker{})
	}
	var others sync.WaitGroup
	for _, w := range d.workers[1:count] {
		others.Go(func() { work(w) })
	}
	work(d.workers[0])
	others.Wait()
}

// eachSite calls do for all sites, in parallel.
func (d *Detector) eachSite(do func(w *worker, s *site)) {
	d.inParallel(besideReader(), len(d.sites), sitesPerJob, func(w *worker, first, end int) {
		for _, s := range d.sites[first:end] {
			w.random = s.random
			do(w, s)
		}
	})
}
