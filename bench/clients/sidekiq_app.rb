# Submits Sidekiq jobs through Sentinel, or runs them when `sidekiq --require` loads it.

require "sidekiq"

$stdout.sync = true
# Sidekiq 6.4 makes calls that redis-rb 4.8 warns of, once for each job.
Redis.silence_deprecations = true
Redis.sadd_returns_boolean = false

password = ENV.fetch("PASSWORD")
sentinels = ENV.fetch("PORTS").split(",").map { |port| { host: "127.0.0.1", port: port.to_i, password: password } }
options = { url: "redis://sihai", sentinels: sentinels, password: password }
Sidekiq.configure_server { |config| config.redis = options }
Sidekiq.configure_client { |config| config.redis = options }

def report(kind, number, text = "")
  $stdout.write("@ #{Time.now.to_f} #{kind} #{number} #{text}\n")
end

class Work
  include Sidekiq::Worker

  def perform(number)
    report("done", number)
  end
end

unless Sidekiq.server?
  10_000.times do |number|
    begin
      Work.perform_async(number)
      report("ok", number)
    rescue StandardError => error
      report("error", number, error.inspect)
    end
    sleep 0.025
  end
end
