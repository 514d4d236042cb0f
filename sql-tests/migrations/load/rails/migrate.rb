# usage: migrate.rb VERSION. Does what `rails db:migrate VERSION=...` does, on the database DATABASE_URL.
require "logger"
require "active_record"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
ActiveRecord::Migrator.migrations_paths = [File.join(__dir__, "migrate")]
ENV["VERSION"] = ARGV.fetch(0)
ActiveRecord::Tasks::DatabaseTasks.migrate
