# frozen_string_literal: true

# Runs jobs through Sidekiq. Arguments: the ports of nodes: jobs are added through the first one, and
# worked on through the last one, by threads of this process.

require 'sidekiq'
require 'sidekiq/api'
require 'sidekiq/launcher'

JOBS = 100
WAIT_S = 60
QUEUES = %w[high default low].freeze

# Records its name, after failing as often as it is told.
class Record
  include Sidekiq::Worker

  def perform(name, failures)
    Sidekiq.redis do |redis|
      raise 'planned failure' if redis.hincrby('attempts', name, 1) <= failures

      redis.rpush('done', name)
    end
  end
end

def wait_until(what)
  deadline = Process.clock_gettime(Process::CLOCK_MONOTONIC) + WAIT_S
  until yield
    abort "timed out waiting until #{what}" if Process.clock_gettime(Process::CLOCK_MONOTONIC) > deadline
    sleep 0.05
  end
end

producer_url, worker_url = [ARGV.fetch(0), ARGV.fetch(-1)].map { |port| "redis://127.0.0.1:#{port}" }
errors = []
note_error = ->(error, _context, _config = nil) { errors << error.message }
connection = { url: worker_url, size: 10, network_timeout: WAIT_S }
Sidekiq.logger.level = :error
if Sidekiq::VERSION.to_i >= 7
  Sidekiq.configure_embed do |config|
    config.redis = connection
    config.error_handlers.replace([note_error])
    config.queues = QUEUES.dup
  end.run
  scheduler = Sidekiq::Scheduled::Enq.new(Sidekiq.default_configuration)
else
  Redis.silence_deprecations = true
  Sidekiq.redis = connection
  Sidekiq.error_handlers.replace([note_error])
  Sidekiq.options.merge!(queues: QUEUES.dup, concurrency: 4)
  Sidekiq::Launcher.new(Sidekiq.options).run
  scheduler = Sidekiq::Scheduled::Enq.new
end

names = Array.new(JOBS) { |number| "job#{number}" }
Sidekiq::Client.via(Sidekiq::RedisConnection.create(connection.merge(url: producer_url))) do
  names.zip(QUEUES.cycle) { |name, queue| Record.set(queue: queue).perform_async(name, 0) }
  Record.perform_in(0.2, 'scheduled', 0)
  Record.perform_async('retried', 1)
  Record.set(retry: 0).perform_async('dead', 1)
end
names += %w[scheduled retried]

# Sidekiq would let many seconds pass before it retries a job, or looks at the schedule.
done = []
wait_until('all jobs are done') do
  scheduler.enqueue_jobs
  Sidekiq::RetrySet.new.retry_all
  done = Sidekiq.redis { |redis| redis.lrange('done', 0, -1) }
  done.size >= names.size && errors.size >= 2
end
abort "wrong jobs: #{done}" unless done.sort == names.sort
abort "wrong errors: #{errors}" unless errors == ['planned failure'] * 2
wait_until('a job is dead') { Sidekiq::DeadSet.new.map(&:args) == [['dead', 1]] }
wait_until('the process is listed') { Sidekiq::ProcessSet.new.map { |it| it['pid'] } == [Process.pid] }
queues = Sidekiq::Stats.new.queues
abort "wrong queues: #{queues}" unless queues == QUEUES.to_h { |queue| [queue, 0] }
