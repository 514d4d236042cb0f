require 'active_record'
require 'active_support/all'
require 'delayed_job_active_record'

ActiveRecord::Base.establish_connection(ENV.fetch('DATABASE_URL'))

class Letter < ActiveRecord::Base; end

class Delivery < ActiveRecord::Base
  belongs_to :letter, counter_cache: true, touch: true
end

Send = Struct.new(:letter_id, :reader) do
  def perform = Delivery.create!(to_h)
  def reschedule_at(now, _attempts) = now
end

def enqueue
  ActiveRecord::Schema.define do
    create_table :delayed_jobs do |t|
      t.integer :priority, :attempts, default: 0, null: false
      t.text :handler, :last_error
      t.datetime :run_at, :locked_at, :failed_at
      t.string :locked_by, :queue
      t.timestamps
      t.index %i[priority run_at]
    end
    create_table(:letters, id: :uuid, &:timestamps)
    add_column :letters, :deliveries_count, :integer, default: 0
    create_table :deliveries do |t|
      t.references :letter, type: :uuid, foreign_key: true
      t.integer :reader
    end
  end
  letter = Letter.create!
  80.times { |reader| Delayed::Job.enqueue(Send.new(letter.id, reader), priority: reader % 3) }
end

def work
  worker = Delayed::Worker.new(quiet: false)
  worker.work_off while Delayed::Job.exists?(locked_at: nil)
end

send(ARGV[0])
