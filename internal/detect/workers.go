package detect

import (
	"runtime"
	"sync"
	"sync/atomic"
)

// A tick divides its work among the processors by customer. A worker modifies only the customers
// that it is given, and each customer has its own random generator, so the results do not depend on
// the number of workers.

// worker holds the scratch space of one goroutine in inParallel.
type worker struct {
	downsampler
	merged []sample
}

// tickProcessors returns the number of processors for the routine work of a tick. It leaves one
// processor free, so that this work does not delay the reading of datagrams.
func tickProcessors() int { return runtime.GOMAXPROCS(0) - 1 }

// inParallel splits n items into ranges of the given size, and calls job for each range. The
// argument processors limits the number of goroutines, but at least one is used. The jobs start in
// order, and inParallel returns when all have finished.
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

// forEachCustomer calls do for each of this shard's customers, in parallel. During each call, the
// worker uses that customer's random generator.
func (d *Detector) forEachCustomer(do func(w *worker, s *customerState)) {
	d.inParallel(tickProcessors(), len(d.customerStates), customersPerJob, func(w *worker, first, end int) {
		for _, s := range d.customerStates[first:end] {
			w.random = s.random
			do(w, s)
		}
	})
}
